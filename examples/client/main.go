// Client lists and scales the services of a swarm through its gRPC API:
//
//	client [-socket PATH | -context FILE] ls
//	client [-socket PATH | -context FILE] scale SERVICE REPLICAS
//
// It imports only the generated packages of Skep, so a copy builds in another module. docs/reference/api.md explains it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"time"

	"google.golang.org/grpc/status"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// timeout limits a command with all its retries. After it, the outcome of a change is unknown.
const timeout = 30 * time.Second

func main() {
	socket := flag.String("socket", "/run/skep/ctl.sock", "`path` of a manager's socket")
	contextFile := flag.String("context", "", "connect with mTLS and this context `file` instead")
	flag.Parse()
	if err := run(*socket, *contextFile, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, describe(err))
		os.Exit(1)
	}
}

func run(socket, contextFile string, args []string) error {
	dial, path := dialSocket, socket
	if contextFile != "" {
		dial, path = dialManagers, contextFile
	}
	conn, err := dial(path)
	if err != nil {
		return fmt.Errorf("connect with %s: %w", path, err)
	}
	defer conn.Close()
	api := controlv1.NewControlClient(conn)
	ctx, stop := context.WithTimeout(context.Background(), timeout)
	defer stop()

	switch {
	case len(args) == 1 && args[0] == "ls":
		return list(ctx, api, os.Stdout)
	case len(args) == 3 && args[0] == "scale":
		replicas, err := strconv.ParseUint(args[2], 10, 64)
		if err != nil {
			return fmt.Errorf("replicas %q: want a whole number", args[2])
		}
		return scale(ctx, api, args[1], replicas)
	}
	return errors.New("usage: client [-socket PATH | -context FILE] {ls | scale SERVICE REPLICAS}")
}

// describe returns the text of an error, with the code and the hint if a call has returned it.
func describe(err error) string {
	s, ok := status.FromError(err)
	if !ok {
		return err.Error()
	}
	text := fmt.Sprintf("%s: %s", s.Code(), s.Message())
	for _, detail := range s.Details() {
		if refusal, ok := detail.(*rpcv1.Refusal); ok && refusal.GetHint() != "" {
			text += "\nhint: " + refusal.GetHint()
		}
	}
	return text
}
