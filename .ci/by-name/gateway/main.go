// Usage: gateway SAFE NAIVE. Serves the manual's ReverseProxy at the first address, and one that keeps Host at the second.
package main

import (
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
)

func main() {
	proxy := &httputil.ReverseProxy{Rewrite: func(request *httputil.ProxyRequest) {
		request.SetURL(&url.URL{Scheme: "http", Host: "api.service.consul"})
		request.SetXForwarded()
	}}
	go func() {
		log.Fatal(http.ListenAndServe(os.Args[1], proxy))
	}()
	naive := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "api.service.consul"})
	log.Fatal(http.ListenAndServe(os.Args[2], naive))
}
