Kind = "scope"
Owns = ["service-*/shop-*", "external-node/shop-*", "prepared-query/shop-*"]
