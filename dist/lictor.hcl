# The agent of this machine. All .hcl and .json files of this directory are read, in alphabetical order; later ones win.
# "lictor validate /etc/lictor.d" says what is wrong and where; "systemctl reload lictor" applies services and checks.

# Applies unless any file or flag sets data_dir.
default_data_dir = "/var/lib/lictor"

# Members of the cluster; one that answers is enough. The first servers name each other.
#retry_join = ["10.0.0.11", "10.0.0.12", "10.0.0.13"]

# Three or five machines are servers, with the number of them. Without these lines an agent is a client.
#server           = true
#bootstrap_expect = 3

# Address for the other members. Among several private ones, the default is the one that leads to retry_join.
# A template finds another by its network.
#bind_addr = "{{ GetPrivateInterfaces | include \"network\" \"10.0.0.0/8\" | attr \"address\" }}"

# Address for HTTP and DNS. Without access control, open it only to networks that you trust.
#client_addr = "127.0.0.1"

# Encrypts gossip. The same for all members, made by: lictor keygen
#encrypt = ""

#ports {
#  dns = 53
#}

# Allows checks that run programs, as below, from these files only.
#enable_local_script_checks = true

#service {
#  name = "web"
#  port = 8080
#
#  check {
#    http     = "http://127.0.0.1:8080/health"
#    interval = "10s"
#  }
#  check {
#    name     = "disk"
#    args     = ["/usr/local/bin/check-disk", "/"]
#    interval = "1m"
#  }
#}
