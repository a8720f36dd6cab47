// Package ui implements "ctl ui", which shows a swarm live in a browser, with the permissions of the user who runs it.
//
// It owns the flags, the link and the life of the server. The work is in the packages below it, from the swarm to the
// browser: state, summary, logs, action, view, server and access.
//
// Invariant: the key of the user never leaves this process. Managers serve no page.
package ui

import (
	"context"
	"errors"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/ui/access"
	"github.com/skep-project/skep/cli/ui/server"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/view"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// Command returns "ctl ui".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "ui",
		Usage: "show the swarm live in a browser",
		Description: "The command serves the web UI on this machine, only to you and with your permissions. It prints a link that works once, for one minute, and opens it. " +
			"In an ssh session, it prints the ssh command that brings the web UI to your own machine. It ends when no tab has shown it for 30 minutes.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "no-browser", Usage: "only print the link"},
			&cli.StringFlag{Name: "listen", Usage: "listen at `ADDRESS`, such as 127.0.0.1:7777 (default: a random address and port of 127.0.0.0/8)"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: conn.Streaming(s, run),
	}
}

func run(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) error {
	s := api.Streams()
	address, err := listenAddress(c.String("listen"))
	if err != nil {
		return err
	}
	viewer, err := check(ctx, c, api, limit)
	if err != nil {
		return err
	}
	l, err := access.Listen(ctx, address, users(s)...)
	if err != nil {
		return err
	}
	client := conn.NewClient(c, s)
	defer client.Close()
	watcher := state.NewWatcher(client.Managers)
	links := newLinks(s, l.AddrPort())
	gate := access.NewGate(server.New(server.Config{Watcher: watcher, Control: controlv1.NewControlClient(client), Viewer: viewer}), l.AddrPort().Port(), links.again)

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	running.Go(func() { keepCertificate(ctx, api) })
	running.Go(func() { links.first(ctx, gate.NewLink(), !c.Bool("no-browser")) })
	running.Go(func() {
		if watcher.Run(ctx); ctx.Err() == nil {
			s.Info("no tab has shown the page for %s", formatter.FormatDuration(state.EndAfter))
		}
		stop()
	})
	return serve(ctx, s, l, gate)
}

func listenAddress(flag string) (netip.AddrPort, error) {
	if flag == "" {
		return access.RandomAddress(), nil
	}
	address, err := netip.ParseAddrPort(flag)
	if err != nil || !address.Addr().Is4() || !address.Addr().IsLoopback() {
		return address, iostreams.WithHint(iostreams.UsageError("--listen %q: want an address of 127.0.0.0/8 with a port, such as 127.0.0.1:7777", flag),
			"the page has your permissions, so other machines reach it only through ssh -L")
	}
	return address, nil
}

// check returns the user, and an error if no manager answers or if the user may not see the swarm.
func check(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) (v view.Viewer, err error) {
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	if _, err := conn.Open(ctx, api, limit, func(ctx context.Context, control controlv1.ControlClient) (*controlv1.ListManagersResponse, error) {
		return control.ListManagers(rpc.Stale(ctx), &controlv1.ListManagersRequest{})
	}); err != nil {
		return v, err
	}
	if who, name := api.Context(); who != nil {
		v = view.Viewer{Name: who.Credential.Identity.Name, Role: who.HighestRole(), Grants: who.Grants, Context: name}
	}
	if !v.May(rpcv1.Need_NEED_VIEW) {
		return v, iostreams.WithHint(rpc.Errorf(errdefs.ErrPermissionDenied, "ui: user %s has the role %s, which may not see the swarm", v.Name, rpc.RoleName(v.Role)),
			"ask an admin for a user who may: ctl user create NAME --role viewer -o FILE")
	}
	for _, name := range []string{"host", "context", "run-dir"} {
		if value := conn.Root(c).String(name); value != "" {
			v.Flags = strings.TrimSpace(v.Flags + " --" + name + " " + view.Quote(value))
		}
	}
	return v, nil
}

// users returns the ids of the users whose connections are accepted. After sudo, the browser or sshd still runs as the
// user who called it.
func users(s *iostreams.Streams) []int {
	if uid, err := strconv.Atoi(s.Getenv("SUDO_UID")); err == nil && os.Geteuid() == 0 {
		return []int{0, uid}
	}
	return []int{os.Geteuid()}
}

// serve answers requests until ctx ends, and waits for their handlers.
func serve(ctx context.Context, s *iostreams.Streams, l net.Listener, h http.Handler) error {
	srv := &http.Server{
		Handler: h, ReadHeaderTimeout: 10 * time.Second, ErrorLog: log.New(s.Err, "ctl: ", 0),
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
	failed := make(chan error, 1)
	go func() { failed <- srv.Serve(l) }()
	select {
	case err := <-failed:
		return errors.Join(err, srv.Close())
	case <-ctx.Done():
	}
	ending, stop := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer stop()
	_ = srv.Shutdown(ending) // Close ends the connections that a browser has opened in advance
	if err := errors.Join(srv.Close(), <-failed); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
