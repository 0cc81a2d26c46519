Kind      = "keys"
Prefix    = "shop/config/"
Values    = { pool = "8" }
Directory = "config"
