//go:build lab

package suppliers

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

// client returns a client that sends all requests to one host.
func (s *swarm) client(host string, roots *x509.CertPool, keepAlive bool) *http.Client {
	return &http.Client{Timeout: time.Minute, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, DisableKeepAlives: !keepAlive,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(address)
			return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(s.Hosts[host].Address().String(), port))
		},
	}}
}

// get returns an error unless the answer has the status 200.
func (s *swarm) get(c *http.Client, url string) (body []byte, state *tls.ConnectionState, err error) {
	req, err := http.NewRequestWithContext(s.Ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, nil, err
	}
	resp, err := c.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, resp.Status)
	}
	return body, resp.TLS, err
}

// underLoad runs change while clients with and without keep-alive call each host. No request may fail.
func (s *swarm) underLoad(url string, roots *x509.CertPool, change func()) {
	ctx, stop := context.WithCancel(s.Ctx)
	var clients sync.WaitGroup
	var passed atomic.Int64
	defer func() {
		stop()
		clients.Wait()
		s.Logf("%s: %d requests have passed", url, passed.Load())
	}()
	for host := range s.Hosts {
		for _, keepAlive := range []bool{false, true} {
			clients.Go(func() {
				c := s.client(host, roots, keepAlive)
				defer c.CloseIdleConnections()
				for more := true; more; more = wait.Sleep(ctx, 100*time.Millisecond) {
					if _, _, err := s.get(c, url); err != nil {
						s.Errorf("request through %s, keep-alive %v: %v", host, keepAlive, err)
						return
					}
					passed.Add(1)
				}
			})
		}
	}
	change()
}
