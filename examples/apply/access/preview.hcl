Kind        = "acl-policy"
Name        = "shop-preview"
Description = "Previews the directory of the shop team"
Rules       = <<RULES
service_prefix ""      { policy = "read" intentions = "read" }
node_prefix    ""      { policy = "read" }
query_prefix   ""      { policy = "read" }
key_prefix     "shop/" { policy = "read" }
RULES
