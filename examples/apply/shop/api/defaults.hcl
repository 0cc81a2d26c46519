Kind     = "service-defaults"
Name     = "shop-api"
Protocol = "http"
