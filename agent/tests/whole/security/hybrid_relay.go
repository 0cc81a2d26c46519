// Relays connections to an HTTPS port, and has only X25519MLKEM768 on both sides.
// Arguments: its own address, that of the port, and a file with a certificate and its key.
package main

import (
	"crypto/tls"
	"io"
	"log"
	"os"
)

func main() {
	certificate, err := tls.LoadX509KeyPair(os.Args[3], os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	config := &tls.Config{
		Certificates:       []tls.Certificate{certificate},
		CurvePreferences:   []tls.CurveID{tls.X25519MLKEM768},
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true,
	}

	listener, err := tls.Listen("tcp", os.Args[1], config)
	if err != nil {
		log.Fatal(err)
	}
	for {
		client, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go relay(client.(*tls.Conn), config)
	}
}

func relay(client *tls.Conn, config *tls.Config) {
	defer client.Close()
	if client.Handshake() != nil {
		return
	}
	server, err := tls.Dial("tcp", os.Args[2], config)
	if err != nil {
		log.Print(err)
		return
	}
	defer server.Close()

	if client.ConnectionState().HelloRetryRequest || server.ConnectionState().HelloRetryRequest {
		log.Fatal("a second hello was needed")
	}
	go io.Copy(server, client)
	io.Copy(client, server)
}
