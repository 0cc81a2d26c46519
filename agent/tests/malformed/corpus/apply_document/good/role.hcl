Kind     = "acl-role"
Name     = "shop-deployer"
Policies = [{ Name = "shop-team" }, { Name = "shop-preview" }]
