Kind = "keys"
Prefix = "a/"
Values { version = 1.10 }
