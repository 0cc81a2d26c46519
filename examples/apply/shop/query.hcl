Kind = "prepared-query"
Name = "shop-db-primary"

Service {
  Service = "shop-db"
  Tags    = ["primary"]
}
