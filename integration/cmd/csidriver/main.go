// Command csidriver is the program in the lab's image of the CSI driver for tests. Package integration/internal/csidriver describes
// the driver.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/skep-project/skep/integration/internal/csidriver"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "csidriver:", err)
		os.Exit(1)
	}
}

func run() error {
	p := csidriver.Plugin{Storage: os.Getenv(csidriver.StorageVariable)}
	flag.BoolVar(&p.Node, "node", false, "serve the node service")
	flag.BoolVar(&p.Controller, "controller", false, "serve the controller service")
	flag.Parse()
	socket, ok := strings.CutPrefix(os.Getenv("CSI_ENDPOINT"), "unix://")
	if !ok {
		return errors.New("CSI_ENDPOINT is not unix://PATH: create the service with --csi-node or --csi-controller")
	}
	if !p.Node && !p.Controller {
		return errors.New("want -node, -controller or both")
	}
	if err := os.Remove(socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return p.Serve(ctx, l)
}
