package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

// serviceConfig makes gRPC retry a call at the next manager, for example during an election. A retry has the same
// request_id, so the swarm makes a change only once.
const serviceConfig = `{
	"loadBalancingConfig": [{"round_robin": {}}],
	"methodConfig": [{
		"name": [{"service": "skep.control.v1.Control"}],
		"retryPolicy": {
			"retryableStatusCodes": ["UNAVAILABLE"],
			"maxAttempts": 5, "initialBackoff": "0.25s", "maxBackoff": "2s", "backoffMultiplier": 2
		}
	}]
}`

// maxMessageBytes is the daemon's limit for a message. A full page can exceed gRPC's default of 4 MiB.
const maxMessageBytes = 16 << 20

func newClient(target string, creds credentials.TransportCredentials, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	return grpc.NewClient(target, append(options,
		grpc.WithTransportCredentials(creds),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes)),
		grpc.WithNoProxy(),
	)...)
}

// dialSocket connects to the daemon of this host. The daemon identifies the caller by its user id.
func dialSocket(path string) (*grpc.ClientConn, error) {
	return newClient("unix:"+path, insecure.NewCredentials())
}

// A userContext has the fields of a context file that a connection needs.
type userContext struct {
	Format                  int
	Cluster                 string
	Roots, Certificate, Key string // PEM
	Managers                struct{ List []struct{ Address string } }
}

// dialManagers connects to the managers in a context file, with mTLS.
func dialManagers(path string) (*grpc.ClientConn, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var c userContext
	if json.Unmarshal(data, &c) != nil || c.Format != 1 {
		return nil, errors.New("the file is not a context of format 1")
	}
	config, err := c.tlsConfig()
	if err != nil {
		return nil, err
	}
	var state resolver.State
	for _, m := range c.Managers.List {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: m.Address})
	}
	managers := manual.NewBuilderWithScheme("skep")
	managers.InitialState(state)
	return newClient("skep:///managers", credentials.NewTLS(config), grpc.WithResolvers(managers))
}

func (c *userContext) tlsConfig() (*tls.Config, error) {
	certificate, err := tls.X509KeyPair([]byte(c.Certificate), []byte(c.Key))
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(c.Roots)) {
		return nil, errors.New("the context has no root certificate")
	}
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{certificate},
		RootCAs:      roots,
		ServerName:   "manager." + c.Cluster, // workers have the same root, but not this name
	}, nil
}
