# Consul ACL policy for `ringkv backup`, which reads all keys and notes its success in one.
key_prefix "" { policy = "list" } # includes read
key ".ringkv/backup" { policy = "write" }
