module quorate.dev/kv

go 1.23
