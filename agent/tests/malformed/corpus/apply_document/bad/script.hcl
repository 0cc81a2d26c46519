Kind = "external-node"
Name = "db"
Address = "192.0.2.1"
Checks { name = "a" args = ["true"] }
