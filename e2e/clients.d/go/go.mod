module driver

go 1.23

require quorate.dev/kv v0.0.0

replace quorate.dev/kv => ../../../clients/go
