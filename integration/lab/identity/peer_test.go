//go:build lab

package identity

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/skep-project/skep/internal/wait"
)

// peerVariable makes the test program the program of the service that it names: server, client, or stubborn for a client that
// reads the roots only at its start.
const peerVariable = "SKEP_TEST_PEER"

const pause, limit = 200 * time.Millisecond, 5 * time.Second

func runPeer(ctx context.Context, name string) error {
	source, err := workloadapi.NewX509Source(ctx)
	if err != nil {
		return err
	}
	own, err := source.GetX509SVID()
	if err != nil {
		return err
	}
	domain := own.ID.TrustDomain()
	if name == "server" {
		return serve(tlsconfig.MTLSServerConfig(source, source, tlsconfig.AuthorizeMemberOf(domain)))
	}
	var roots x509bundle.Source = source
	if name == "stubborn" {
		if roots, err = x509bundle.Load(domain, "/run/identity/ca.crt"); err != nil {
			return err
		}
	}
	config := tlsconfig.MTLSClientConfig(source, roots, tlsconfig.AuthorizeID(spiffeid.RequireFromPath(domain, "/service/server")))
	for wait.Sleep(ctx, pause) {
		if serials, err := connect(ctx, config); err != nil {
			fmt.Println("failed", err)
		} else {
			fmt.Println("ok", serials)
		}
	}
	return nil
}

// serve answers each connection with the serial of the client's certificate.
func serve(config *tls.Config) error {
	l, err := tls.Listen("tcp", ":8443", config)
	for err == nil {
		var c net.Conn
		if c, err = l.Accept(); err == nil {
			go func(c *tls.Conn) {
				defer c.Close()
				if errors.Join(c.SetDeadline(time.Now().Add(limit)), c.Handshake()) == nil {
					fmt.Fprintf(c, "%x", c.ConnectionState().PeerCertificates[0].SerialNumber)
				}
			}(c.(*tls.Conn))
		}
	}
	return err
}

// connect returns the serials of the client and the server, and the issuer of the server's certificate.
func connect(ctx context.Context, config *tls.Config) (string, error) {
	c, err := (&tls.Dialer{NetDialer: &net.Dialer{Timeout: limit}, Config: config}).DialContext(ctx, "tcp", "server:8443")
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(limit)) // the read reports a broken connection
	own, err := io.ReadAll(c)
	if err == nil && len(own) == 0 {
		err = errors.New("the server has not answered")
	}
	server := c.(*tls.Conn).ConnectionState().PeerCertificates[0]
	return fmt.Sprintf("%s %x %x", own, server.SerialNumber, server.AuthorityKeyId), err
}
