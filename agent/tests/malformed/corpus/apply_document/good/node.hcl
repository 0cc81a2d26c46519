Kind    = "external-node"
Name    = "shop-db1"
Address = "192.0.2.7"

Services {
  name = "shop-db"
  port = 5432
  tags = ["primary"]
  check {
    tcp      = "192.0.2.7:5432"
    interval = "10s"
  }
}
