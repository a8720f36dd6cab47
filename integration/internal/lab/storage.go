package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/skep-project/skep/integration/internal/csidriver"
)

// DriverImage is the name of the image of the CSI driver for tests, and of its program in Config.Bin.
const DriverImage = "csidriver"

// storagePort is the port of the driver's storage system on the gateway.
const storagePort = 5003

// A storageServer is a running storage system.
type storageServer struct {
	*csidriver.Storage
	stop func() error
}

// StartStorage starts the storage system of the CSI driver for tests, and adds [DriverImage] to the registry. The image also gets
// further programs of this machine: volumes of SeaweedFS need weed and fusermount3. Partitions do not affect the storage, and it
// ends with the lab.
func (l *Lab) StartStorage(ctx context.Context, programs ...string) (*csidriver.Storage, error) {
	address := netip.AddrPortFrom(l.Gateway(), storagePort).String()
	if err := l.pushDriver(ctx, address, programs); err != nil {
		return nil, fmt.Errorf("lab: image %s: %w", DriverImage, err)
	}
	dir, err := os.MkdirTemp(l.Dir(), "storage.")
	if err != nil {
		return nil, fmt.Errorf("lab: storage: %w", err)
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("lab: storage: %w", err)
	}
	storage, ended := csidriver.NewStorage(dir, l.hostAt), make(chan error, 1)
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	go func() { ended <- storage.Serve(serving, listener) }()
	l.storage.Store(&storageServer{storage, sync.OnceValue(func() error {
		stop()
		return <-ended
	})})
	return storage, nil
}

// hostAt returns the name of the host with an address, or "".
func (l *Lab) hostAt(address net.Addr) string {
	ip, _, _ := net.SplitHostPort(address.String()) // it is an address of TCP
	for _, h := range l.Hosts() {
		if h.Address().String() == ip {
			return h.Name()
		}
	}
	return ""
}

// cutStorage keeps the kernel from flushing the cluster volumes of a host that loses its power.
func (l *Lab) cutStorage(host string) error {
	if s := l.storage.Load(); s != nil {
		return s.PowerCut(host)
	}
	return nil
}

func (l *Lab) pushDriver(ctx context.Context, storage string, programs []string) error {
	driver, err := os.ReadFile(filepath.Join(l.bin, DriverImage))
	if err != nil {
		return fmt.Errorf("%w; run make bin/%s", err, DriverImage)
	}
	files := []entry{file("usr/bin/"+DriverImage, 0o755, string(driver))}
	names := map[string]string{}
	for _, program := range programs {
		path, missing := exec.LookPath(program)
		names[path], err = "usr/bin/"+filepath.Base(path), errors.Join(err, missing)
	}
	if err != nil {
		return err
	}
	more, err := machinePrograms(ctx, names)
	if err != nil {
		return err
	}
	layer, err := layerOf(append(files, more...))
	if err != nil {
		return err
	}
	image, err := extend(ctx, func(c *v1.Config) {
		c.Entrypoint, c.Cmd = []string{DriverImage}, nil
		c.Env = append(c.Env, csidriver.StorageVariable+"="+storage)
	}, layer)
	if err != nil {
		return err
	}
	return l.registry.push(ctx, image, "library/"+DriverImage)
}
