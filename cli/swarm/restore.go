package swarm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// restoreChunk is the number of bytes of a backup in one message.
const restoreChunk = 64 << 10

func restore(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "restore",
		Usage:     "restore a lost swarm from a backup, with this node as its only manager",
		ArgsUsage: "FILE|-",
		Flags: append(append(addressFlags(), openFlags()...),
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "restore even if managers of the swarm still respond or this node has a newer state of the swarm"},
			conn.TimeoutFlag(conn.TaskTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			opts, err := restoreOptions(c)
			if err != nil {
				return err
			}
			file, err := openBackup(ctx, s, c)
			if err != nil {
				return err
			}
			api.Waiting("the daemon to restore the swarm")
			api.Background("ctl info")
			resp, err := send(ctx, api, opts, file)
			if err := errors.Join(err, file.Close()); err != nil {
				return err
			}
			return printRestored(s, resp)
		}),
	}
}

func restoreOptions(c *cli.Context) (*localv1.RestoreOptions, error) {
	opts := &localv1.RestoreOptions{AdvertiseAddr: c.String("advertise-addr"), DataPathAddr: strings.TrimSpace(c.String("data-path-addr")), Force: c.Bool("force")}
	if c.IsSet("listen-addr") { // a node that keeps its identity also keeps its address
		opts.ListenAddr = c.String("listen-addr")
	}
	if c.IsSet("availability") {
		a, err := availability(c)
		if err != nil {
			return nil, err
		}
		opts.Availability = a
	}
	return opts, nil
}

// send sends the decrypted backup to the daemon. The daemon's error takes precedence over
// ctl's, because the daemon may refuse before everything is sent.
func send(ctx context.Context, api *conn.Conn, opts *localv1.RestoreOptions, file io.Reader) (*localv1.RestoreResponse, error) {
	daemon, err := conn.Local(ctx, api)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	stream, err := daemon.Restore(ctx)
	if err != nil {
		return nil, err
	}
	req := &localv1.RestoreRequest{Options: opts}
	buf := make([]byte, restoreChunk)
	for {
		n, rerr := io.ReadFull(file, buf)
		req.Data = buf[:n]
		serr := stream.Send(req)
		req = &localv1.RestoreRequest{}
		switch {
		case errors.Is(serr, io.EOF), serr == nil && (errors.Is(rerr, io.EOF) || errors.Is(rerr, io.ErrUnexpectedEOF)):
			return stream.CloseAndRecv()
		case serr != nil:
			return nil, serr
		case rerr != nil:
			return nil, rerr // this cancels the stream, so nothing is restored
		}
	}
}

// printRestored prints the result and what to do with the other nodes.
func printRestored(s *iostreams.Streams, resp *localv1.RestoreResponse) error {
	m, n := resp.GetManifest(), resp.GetManifest().GetCounts()
	s.Warnings(resp.GetFaults())
	s.Warnings(resp.GetWarnings())
	if len(resp.GetAnswered()) > 0 {
		s.Warn("managers of the swarm answered at " + strings.Join(resp.GetAnswered(), ", ") +
			": two swarms with the same id are running now; stop those daemons first")
	}
	as := "a new node and the only manager"
	if resp.GetKeptIdentity() {
		as = "the same node as before and the only manager"
	}
	_, err := fmt.Fprintf(s.Out, `Swarm restored: current node (%s) is %s.

Restored the state of %s (index %d): %s and %s. Ids, tokens and the CA are those of the backup.
Later changes are lost: check "ctl service ls". Repeat each later removal of a user or node, and each later rotation of a token or key.

`, formatter.ID(resp.GetNode()), as, formatTime(m.GetLogTime()), m.GetIndex(), formatter.Count(n.GetServices(), "service"), formatter.Count(n.GetTasks(), "task"))
	if err != nil || resp.GetOthers() == 0 {
		return err
	}
	token := resp.GetWorkerToken()
	if token == "" { // there are no default tokens; the user must create one
		token = "TOKEN"
		s.Info(`The swarm has no default join tokens: replace TOKEN below by the output of "ctl swarm token create -q --role worker --uses %d" on this node.`, resp.GetOthers())
	}
	_, err = fmt.Fprintf(s.Out, `%s

    ctl swarm join --token %s %s

If a node has not reconnected when its lease ends, it is Down, and its tasks start on other nodes.
Remove nodes that will not return with "ctl node rm".

`, rejoinText(resp.GetOthers(), resp.GetKeptIdentity()), token, resp.GetAddress())
	return err
}

// rejoinText describes whether the other nodes will find this one, and what to do.
func rejoinText(others uint32, kept bool) string {
	if kept {
		return fmt.Sprintf("The other nodes (%d) reconnect to this one at the address that they know, unless the root CA was rotated after the backup.\nIf one does not, run the following command on it; it keeps its node id, and its containers keep running:", others)
	}
	return fmt.Sprintf("The other nodes (%d) do not know the new address of their manager. Run the following command\non each of them; it keeps its node id, and its containers keep running:", others)
}
