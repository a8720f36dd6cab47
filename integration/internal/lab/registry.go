package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// The ports of the registries on the gateway. Hosts reach them as registry.lab.
const (
	registryPort = 5000
	privatePort  = 5001
	standInPort  = 5002
)

// A registryServer is an OCI registry on the lab's bridge.
type registryServer struct {
	address string
	server  *http.Server
	guard   *authn.Basic // the accepted login; nil: no login needed
	layers  *layerGate   // nil for the registry of stand-ins
	files   *layerFiles  // likewise
	done    sync.WaitGroup
}

// serveRegistry starts a registry on the gateway and pushes the image alpine under each name. Its
// goroutine ends with Close.
func serveRegistry(ctx context.Context, address netip.AddrPort, guard *authn.Basic, names ...string) (*registryServer, error) {
	layers, files := &layerGate{}, &layerFiles{}
	r, err := startRegistry(address, func(next http.Handler) http.Handler { return files.handler(layers.handler(guarded(next, guard))) })
	if err != nil {
		return nil, err
	}
	r.guard, r.layers, r.files = guard, layers, files
	image, err := alpine(ctx)
	if err == nil {
		err = r.push(ctx, image, names...)
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// startRegistry starts an empty registry whose requests pass through handler.
func startRegistry(address netip.AddrPort, handler func(http.Handler) http.Handler) (*registryServer, error) {
	listener, err := net.Listen("tcp", address.String())
	if err != nil {
		return nil, fmt.Errorf("registry: %w", err)
	}
	silent := log.New(io.Discard, "", 0)
	r := &registryServer{address: listener.Addr().String(), server: &http.Server{Handler: handler(registry.New(registry.Logger(silent))), ErrorLog: silent}}
	r.done.Go(func() { _ = r.server.Serve(listener) })
	return r, nil
}

// guarded refuses requests without the login in guard.
func guarded(next http.Handler, guard *authn.Basic) http.Handler {
	if guard == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != guard.Username || password != guard.Password {
			w.Header().Set("WWW-Authenticate", `Basic realm="lab"`)
			http.Error(w, "authentication required", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// StartPrivateRegistry starts a second registry, registry.lab:5001, over plain HTTP. It accepts one
// user and contains the lab's image under each name. The hosts' containerd has no
// configuration for it.
func (l *Lab) StartPrivateRegistry(ctx context.Context, user, password string, names ...string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.private != nil {
		return errors.New("lab: the private registry already exists")
	}
	var err error
	l.private, err = serveRegistry(ctx, netip.AddrPortFrom(l.Gateway(), privatePort), &authn.Basic{Username: user, Password: password}, names...)
	if err != nil {
		return fmt.Errorf("lab: private registry: %w", err)
	}
	return nil
}

// StopPrivateRegistry ends the registry of StartPrivateRegistry. Its port then refuses connections.
func (l *Lab) StopPrivateRegistry() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.private == nil {
		return errors.New("lab: the private registry does not run")
	}
	stopped := l.private
	l.private = nil
	return stopped.Close()
}

// mirrorFor makes a host pull the images of docker.io from the registry. dir is the host's directory.
func (r *registryServer) mirrorFor(dir string) error {
	if err := os.MkdirAll(filepath.Join(dir, mirrorDir), 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, mirrorDir, "hosts.toml"), []byte(r.mirror()), 0o644)
}

// mirrorDir is the directory of a host with the settings for docker.io.
const mirrorDir = "/etc/containerd/certs.d/docker.io"

// mirror returns the hosts.toml that leads to the registry.
func (r *registryServer) mirror() string {
	return fmt.Sprintf("server = %[1]q\n\n[host.%[1]q]\n  capabilities = [\"pull\", \"resolve\"]\n", "http://"+r.address)
}

// A Registry has the images of a Lab for the hosts of "ctl lab".
type Registry struct{ *registryServer }

// StartRegistry starts a registry at the gateway of such hosts. The caller must call Close.
func StartRegistry(ctx context.Context, gateway netip.Addr) (*Registry, error) {
	r, err := serveRegistry(ctx, netip.AddrPortFrom(gateway, registryPort), nil, baseImages...)
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	return &Registry{r}, nil
}

// MirrorCommand returns the shell command after which a host pulls the images of docker.io from the registry.
func (r *Registry) MirrorCommand() string {
	return fmt.Sprintf("mkdir -p %[1]s && printf %%s '%[2]s' >%[1]s/hosts.toml", mirrorDir, r.mirror())
}

// push pushes an image under each name.
func (r *registryServer) push(ctx context.Context, image v1.Image, names ...string) error {
	transport := &http.Transport{} // without a proxy that the machine may have
	defer transport.CloseIdleConnections()
	for _, n := range names {
		ref, err := name.ParseReference(r.address+"/"+n, name.Insecure)
		if err != nil {
			return fmt.Errorf("image %s: %w", n, err)
		}
		options := []remote.Option{remote.WithContext(ctx), remote.WithTransport(transport)}
		if r.guard != nil {
			options = append(options, remote.WithAuth(r.guard))
		}
		if err := remote.Write(ref, image, options...); err != nil {
			return fmt.Errorf("push image %s: %w", n, err)
		}
	}
	return nil
}

func (r *registryServer) Close() error {
	err := r.server.Close()
	r.done.Wait()
	return err
}
