"""Makes the calls of `kv_clients.rs` with the Python client: one line of JSON in, and one out. Values are hex."""

import json
import sys

import quorate_kv

client = quorate_kv.Client.from_env()
watch = None


def perform(call):
    global watch
    key, value = call.get("key"), bytes.fromhex(call.get("value", ""))
    options = {name: call[name] for name in ("consistent", "blocking", "timeout") if name in call}
    match call["call"]:
        case "watch":
            watch = client.watch(key)
            return {}
        case "next":
            change = next(watch)
            return {"key": change.key, "value": None if change.value is None else change.value.hex()}
        case "get":
            response = client.get(key, **options)
        case "set":
            response = client.set(key, value, **options)
        case "swap":
            response = client.swap(key, bytes.fromhex(call["old"]), value, **options)
        case "log":
            response = client.get_last_log(key, value, file=call["file"], offset=call["offset"], **options)
    return {"valid": response.valid, "value": response.value.hex(), "queued": response.queued}


for line in sys.stdin:
    try:
        result = perform(json.loads(line))
    except quorate_kv.Error as error:
        print(error, file=sys.stderr)
        result = {"error": type(error).__name__.lower()}
    print(json.dumps(result), flush=True)
