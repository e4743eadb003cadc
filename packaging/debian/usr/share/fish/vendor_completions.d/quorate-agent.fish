# Completes quorate-agent in fish, which also offers files.
complete -c quorate-agent -a '(/usr/libexec/quorate-agent/complete (commandline -ct) (commandline -opc)[2..])'
