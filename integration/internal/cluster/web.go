package cluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"time"
)

const (
	// WebPort is the port of the web server in its containers. CreateWeb publishes the same port on all nodes.
	WebPort = 8080
	// webPage is the file in webRoot that the web server returns. It needs several packets of the full size.
	webRoot, webPage = "/dev/shm", "/page"
	writeWebPage     = "head -c 8000 /dev/zero >" + webRoot + webPage
	// requestLimit is the time after which a request has failed.
	requestLimit = 3 * time.Second
)

// CreateWeb is like Create, but the containers also run a web server, which ends with their program and writes to no
// disk. All nodes publish its port, so a fleet can have one such service.
func (f *Fleet) CreateWeb(ctx context.Context, name, flags string) error {
	if _, err := f.Members[0].Run(ctx, "ctl network create "+name); err != nil {
		return err
	}
	return f.create(ctx, name, fmt.Sprintf("--network %s --publish %d:%[2]d %s", name, WebPort, flags),
		fmt.Sprintf("sh -c '%s && httpd -p 0.0.0.0:%d -h %s && exec %s'", writeWebPage, WebPort, webRoot, program))
}

// ListenOnLoopback is the flag of "ctl service update" after which the web server of CreateLoggingWeb listens only on loopback.
const ListenOnLoopback = "--env-add LISTEN=127.0.0.1"

// logLineBytes is the length of each line in the log of CreateLoggingWeb. With long lines, a few requests fill the pipes of a container.
const logLineBytes = 1000

// CreateLoggingWeb adds a web service to the network of an earlier CreateWeb, publishes it at a port, and does not wait for its tasks.
// The server has an HTTP health check, and logs each request before it answers. So it stops answering if its output blocks.
func (f *Fleet) CreateLoggingWeb(ctx context.Context, name, network string, port uint16, flags string) error {
	return f.create(ctx, name, fmt.Sprintf("--detach --network %s --publish %d:%d --health-http %[3]d%s %s", network, port, WebPort, webPage, flags),
		fmt.Sprintf(`sh -c '%s; httpd -f -vv -p ${LISTEN:-0.0.0.0}:%d -h %s 2>&1 | awk "{ printf \"%%-%ds\n\", \$0; fflush() }" & exec %s'`,
			writeWebPage, WebPort, webRoot, logLineBytes, program))
}

// WebHealthCheck returns the flags of CreateWeb for a health check that asks the web server.
func WebHealthCheck() string {
	return fmt.Sprintf("--health-cmd 'wget -qO /dev/null http://127.0.0.1:%d%s' --health-interval 3s --health-timeout 3s", WebPort, webPage)
}

// Request sends a request to the service of CreateWeb through the member, on a new connection.
func (m *Member) Request(ctx context.Context) error { return m.RequestAt(ctx, WebPort) }

// RequestAt is like Request for the web service that is published at a port.
func (m *Member) RequestAt(ctx context.Context, port uint16) error {
	url := "http://" + netip.AddrPortFrom(m.Address(), port).String() + webPage
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: requestLimit}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("get %s: status %s", url, resp.Status)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// RequestEach sends count requests through each member, and returns the first error.
func RequestEach(ctx context.Context, through []*Member, count int) error {
	for _, m := range through {
		for range count {
			if err := m.Request(ctx); err != nil {
				return fmt.Errorf("request through %s: %w", m.Name(), err)
			}
		}
	}
	return nil
}
