Kind    = "service-intentions"
Name    = "shop-api"
Sources = [{ Name = "shop-web", Action = "allow" }]
