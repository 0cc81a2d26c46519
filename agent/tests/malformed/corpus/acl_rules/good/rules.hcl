service_prefix "a" { policy = "read" intentions = "write" }
operator = "read"
