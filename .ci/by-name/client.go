// Usage: client LIBRARY TARGET. Prints each response until the file `stop` exists, and exits at the first failure.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// textCodec avoids the need for generated code.
type textCodec struct{}

func (textCodec) Name() string {
	return "text"
}

func (textCodec) Marshal(message any) ([]byte, error) {
	return []byte(message.(string)), nil
}

func (textCodec) Unmarshal(data []byte, message any) error {
	*message.(*string) = string(data)
	return nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func withHTTP(url string) func() string {
	return func() string {
		response, err := http.Get(url)
		check(err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		check(err)
		if response.StatusCode != http.StatusOK {
			log.Fatalf("%s: %s", response.Status, body)
		}
		return string(body)
	}
}

func withGRPC(target string) func() string {
	channel, err := grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(err)
	return func() string {
		var name string
		check(channel.Invoke(context.Background(), "/test.Instance/Name", "", &name, grpc.ForceCodec(textCodec{})))
		return name
	}
}

func main() {
	libraries := map[string]func(string) func() string{"http": withHTTP, "grpc": withGRPC}
	call := libraries[os.Args[1]](os.Args[2])
	for {
		fmt.Println(strings.TrimSpace(call()))
		if _, err := os.Stat("stop"); err == nil {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}
