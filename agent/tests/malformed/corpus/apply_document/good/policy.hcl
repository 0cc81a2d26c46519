Kind        = "acl-policy"
Name        = "shop-team"
Description = "Applies the directory of the shop team"
Rules       = <<RULES
service_prefix "shop-" { policy = "write" intentions = "write" }
node_prefix    "shop-" { policy = "write" }
query_prefix   "shop-" { policy = "write" }
key_prefix     "shop/" { policy = "write" }
RULES
