// Command distroless stands for your application. It answers at port 8080 to clients that send the token in API_TOKEN.
package main

import (
	"crypto/subtle"
	"fmt"
	"net/http"
	"os"
	"time"
)

// version is set by the build.
var version = "unknown"

func main() {
	want := []byte("Bearer " + os.Getenv("API_TOKEN"))
	http.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), want) != 1 {
			http.Error(w, "wrong token", http.StatusUnauthorized)
			return
		}
		_, _ = fmt.Fprintln(w, "version", version)
	})
	server := &http.Server{Addr: ":8080", ReadHeaderTimeout: 10 * time.Second}
	fmt.Fprintln(os.Stderr, server.ListenAndServe())
	os.Exit(1)
}
