package swarm

import (
	"context"
	"net"
	"strconv"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/textfile"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	tokenHint    = `create one on a manager with "ctl swarm token create --role worker"`
	maxTokenSize = 4096
)

func join(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "join",
		Usage:     "join a swarm",
		ArgsUsage: "HOST[:PORT]...",
		Flags: append(addressFlags(),
			&cli.StringFlag{Name: "token", Usage: "join with `TOKEN`; other users of this host can see it, so prefer --token-file"},
			&cli.StringFlag{Name: "token-file", Usage: "read the join token from `FILE` (-: standard input)"},
			&cli.BoolFlag{Name: "trust-former-root", Usage: "return to a swarm that was restored from a backup older than a rotation of its root CA"},
			conn.TimeoutFlag(conn.MembershipTimeout),
		),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			req, err := joinRequest(s, c)
			if err != nil {
				return err
			}
			api.Waiting("a manager at %s to let this node join", strings.Join(req.GetRemotes(), ", "))
			api.Background("ctl info")
			resp, err := joinAndShow(ctx, api, req)
			if err == nil && len(resp.GetPendingKey()) > 0 {
				resp, err = awaitAcceptance(ctx, api, req, resp)
			}
			if err != nil {
				if rpc.HintOf(err) == "" && ctx.Err() == nil {
					err = iostreams.WithHint(err, `"ctl swarm token create --role worker" on a manager prints a join command with a new token and the manager's address`)
				}
				return err
			}
			if resp.GetReturned() {
				return s.Println("This node was already a member and has contact with the managers again. Its containers keep running.")
			}
			if resp.GetRole() == modelv1.Role_ROLE_MANAGER {
				return s.Println("This node joined a swarm as a manager.")
			}
			return s.Println("This node joined a swarm as a worker.")
		}),
	}
}

func joinRequest(s *iostreams.Streams, c *cli.Context) (*localv1.JoinRequest, error) {
	if !c.Args().Present() {
		return nil, iostreams.WithHint(iostreams.UsageError("swarm join: no manager given"), `"ctl swarm join --token TOKEN HOST:2377"`)
	}
	remotes, err := remotes(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	a, err := availability(c)
	if err != nil {
		return nil, err
	}
	token, err := readToken(s, c)
	if err != nil {
		return nil, err
	}
	return &localv1.JoinRequest{
		Token:         token,
		Remotes:       remotes,
		AdvertiseAddr: c.String("advertise-addr"),
		ListenAddr:    c.String("listen-addr"),
		DataPathAddr:  strings.TrimSpace(c.String("data-path-addr")),
		Availability:  a,

		TrustFormerRoot: c.Bool("trust-former-root"),
	}, nil
}

// remotes parses the addresses of managers. The default port is added if none is given.
func remotes(args []string) ([]string, error) {
	var out []string
	for _, arg := range args {
		for one := range strings.SplitSeq(arg, ",") {
			host, port, err := net.SplitHostPort(one)
			if err != nil {
				host, port = strings.Trim(one, "[]"), DefaultPort
			}
			if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 || host == "" || strings.ContainsAny(host, "/ ") {
				return nil, iostreams.UsageError("swarm join: address %q: want HOST:PORT", one)
			}
			out = append(out, net.JoinHostPort(host, port))
		}
	}
	return out, nil
}

// readToken returns the join token if its format is valid. No error quotes it.
func readToken(s *iostreams.Streams, c *cli.Context) (string, error) {
	text, source := c.String("token"), ""
	switch file := c.String("token-file"); {
	case file != "" && text != "":
		return "", iostreams.UsageError("swarm join: --token and --token-file exclude each other")
	case file != "":
		data, err := s.ReadText(file, maxTokenSize)
		if err != nil {
			return "", iostreams.UsageError("swarm join: token: %v", err)
		}
		text = string(data)
		if file != "-" {
			source = file + ": "
		}
	case text == "":
		if _, err := ca.ParseToken(c.Args().First()); err == nil { // it is typed without its flag
			return "", iostreams.WithHint(iostreams.UsageError("swarm join: the token has no flag"), `"ctl swarm join --token TOKEN HOST:2377"`)
		}
		return "", iostreams.WithHint(iostreams.UsageError("swarm join: no token given"), tokenHint)
	}
	text = textfile.TrimToken(text)
	if _, err := ca.ParseToken(text); err != nil {
		return "", iostreams.WithHint(iostreams.UsageError("swarm join: %s%v", source, err), tokenHint)
	}
	return text, nil
}

// awaitAcceptance repeats the request until an operator has decided. An interrupt ends
// only this command; the daemon continues to wait.
func awaitAcceptance(ctx context.Context, api *conn.Conn, req *localv1.JoinRequest, resp *localv1.JoinResponse) (*localv1.JoinResponse, error) {
	key, err := ca.DigestFromBytes(resp.GetPendingKey())
	if err != nil {
		return nil, err
	}
	s := api.Streams()
	s.Info("This node (%s) waits for an operator to accept it, until %s. Its key is\n\n    %s\n",
		formatter.ShortID(resp.GetNode()), formatTime(resp.GetPendingUntil()), key.Fingerprint())
	s.Info(`An operator sees the same key in "ctl node inspect --pretty %s", and accepts the node with "ctl node accept %s".`,
		formatter.ShortID(resp.GetNode()), formatter.ShortID(resp.GetNode()))
	s.Info(`The daemon continues to wait if this command is interrupted; "ctl info" shows the state.`)
	api.Waiting("an operator to accept this node")
	for len(resp.GetPendingKey()) > 0 {
		if err := api.Pause(ctx); err != nil {
			return nil, err
		}
		var warnings []string
		if resp, warnings, err = callWithWarnings(ctx, api, localv1.LocalClient.Join, req); err != nil {
			return nil, err
		}
		s.Warnings(warnings)
	}
	return resp, nil
}

// joinAndShow joins the swarm and, on a terminal, shows the daemon's progress.
func joinAndShow(ctx context.Context, api *conn.Conn, req *localv1.JoinRequest) (*localv1.JoinResponse, error) {
	width, tty := api.Streams().Terminal()
	watching, stop := context.WithCancel(ctx)
	defer stop()
	var wg sync.WaitGroup
	if tty {
		if _, err := conn.CallLocal(ctx, api, localv1.LocalClient.Info, &localv1.InfoRequest{}); err != nil {
			return nil, err // opens the connection before two goroutines use it
		}
		wg.Go(func() { showJoining(watching, api, &progress.Screen{W: api.Streams().Err, Width: width}) })
	}
	resp, warnings, err := callWithWarnings(ctx, api, localv1.LocalClient.Join, req)
	stop()
	wg.Wait()
	api.Streams().Warnings(warnings)
	return resp, err
}

// showJoining shows the daemon's state until ctx ends, and then clears it.
func showJoining(ctx context.Context, api *conn.Conn, screen *progress.Screen) {
	defer screen.Draw(nil)
	for api.Pause(ctx) == nil {
		info, err := conn.CallLocal(ctx, api, localv1.LocalClient.Info, &localv1.InfoRequest{})
		if err != nil {
			continue
		}
		text := "joining: " + stateName(info.GetState())
		if info.GetError() != "" {
			text += ": " + info.GetError()
		}
		screen.Draw([]progress.Line{{Text: text}})
	}
}

func stateName(s localv1.State) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "STATE_"))
}
