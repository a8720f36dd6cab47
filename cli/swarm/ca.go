package swarm

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/keys"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func rootCA(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "ca",
		Usage: "show or rotate the root certificate",
		Description: "Without --rotate or --abort, the command prints the trusted root certificates, the signing one first. " +
			"A rotation distributes the next root to all nodes, signs with it, renews all certificates, and then removes the previous root. " +
			"The command shows the progress until the rotation ends. If it is interrupted, or with --detach, the rotation continues. " +
			"If a rotation is already in progress, --rotate follows it. " +
			"The exit code is 0 when the rotation has locked nobody out, 1 when the rotation was refused, aborted or replaced, " +
			"3 when no manager answered, 4 when the rotation ended without some nodes or users, and 5 when it still waits for some after the deadline.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "rotate", Usage: "rotate the root, or follow the rotation that is in progress"},
			&cli.BoolFlag{Name: "abort", Usage: "abort the rotation in progress and return to the previous root"},
			&cli.BoolFlag{Name: "replace", Usage: "with --rotate: start a new rotation in place of the one in progress"},
			&cli.StringFlag{Name: "ca-cert", Usage: "use the root certificate in `FILE`, in PEM, as the next root (default: generate one)"},
			&cli.StringFlag{Name: "ca-key", Usage: "read the private key of --ca-cert from `FILE` (ECDSA, in PEM)"},
			&cli.DurationFlag{Name: "cert-expiry", Usage: "let workers' certificates expire after `TIME`", DefaultText: "unchanged"},
			&cli.DurationFlag{Name: "deadline", Usage: "give the nodes `TIME` to renew their certificates", DefaultText: "24h"},
			&cli.StringFlag{Name: "on-straggler", Usage: "wait or quarantine: quarantine locks out the nodes that have not renewed at the deadline, and for a new rotation also the users (default: wait)"},
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait until the rotation ends"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print neither progress nor root certificate"},
			&cli.StringFlag{Name: "format", Usage: "print each change as a line of `json`"},
			externalFlag("with --ca-cert: use the external CA that has the key of this root"),
			&cli.StringFlag{Name: "cross-cert", Usage: "read the next root certificate, cross-signed by the current root, from `FILE`, in PEM; required if an external CA has the current root's key"},
			&cli.DurationFlag{Name: "timeout", Value: conn.AnswerTimeout, Usage: "give up when no manager has answered for `TIME`"},
		},
		Action: func(c *cli.Context) error {
			ask, err := parseCAFlags(c)
			if err != nil {
				return err
			}
			return conn.Streaming(s, ask.run)(c)
		},
	}
}

// A caCommand is the request on the command line.
type caCommand struct {
	rotate *controlv1.RotateRootRequest
	abort  *controlv1.AbortRootRotationRequest
	detach bool
	quiet  bool
	json   bool
}

// parseCAFlags parses the command line. It refuses an invalid one before it contacts a manager.
func parseCAFlags(c *cli.Context) (*caCommand, error) {
	out := &caCommand{detach: c.Bool("detach"), quiet: c.Bool("quiet"), json: c.String("format") == "json"}
	rotate, abort := c.Bool("rotate"), c.Bool("abort")
	switch {
	case c.IsSet("format") && !out.json:
		return nil, iostreams.UsageError("--format %s: want json", c.String("format"))
	case rotate && abort:
		return nil, iostreams.UsageError("swarm ca: --rotate and --abort cannot be used together")
	case !rotate && c.Bool("replace"):
		return nil, iostreams.UsageError("swarm ca: --replace requires --rotate")
	}
	for _, name := range []string{"ca-cert", "ca-key", "cert-expiry", "external-ca", "cross-cert"} {
		if c.IsSet(name) && !rotate {
			return nil, iostreams.UsageError("swarm ca: --%s requires --rotate", name)
		}
	}
	for _, name := range []string{"deadline", "on-straggler", "detach"} {
		if c.IsSet(name) && !rotate && !abort {
			return nil, iostreams.UsageError("swarm ca: --%s requires --rotate or --abort", name)
		}
	}
	policy, err := keys.ParseStragglerPolicy(c.String("on-straggler"))
	if err != nil {
		return nil, err
	}
	deadline := int64(c.Duration("deadline"))
	if c.IsSet("deadline") && deadline <= 0 {
		return nil, iostreams.UsageError("--deadline %v: must be greater than 0", c.Duration("deadline"))
	}
	switch {
	case abort:
		out.abort = &controlv1.AbortRootRotationRequest{RequestId: conn.RequestID(), Deadline: deadline, OnStraggler: policy}
	case rotate:
		out.rotate = &controlv1.RotateRootRequest{
			RequestId: conn.RequestID(), Deadline: deadline, OnStraggler: policy,
			CertExpiry: int64(c.Duration("cert-expiry")), Replace: c.Bool("replace"),
		}
		err = readNextRoot(c, out.rotate)
	}
	return out, err
}

// readNextRoot reads the next root certificate, if one is given, and its key or external CA.
func readNextRoot(c *cli.Context, q *controlv1.RotateRootRequest) (err error) {
	cert, key, cross := c.String("ca-cert"), c.String("ca-key"), c.String("cross-cert")
	if q.External, err = readExternal(c.StringSlice("external-ca")); err != nil {
		return err
	}
	switch outside := len(q.GetExternal()) > 0; {
	case outside && key != "":
		return iostreams.UsageError("swarm ca: --external-ca and --ca-key cannot be used together: the external CA has the key")
	case outside && cert == "":
		return iostreams.UsageError("swarm ca: --external-ca requires --ca-cert, the root whose key the external CA has")
	case !outside && (cert == "") != (key == ""):
		return iostreams.UsageError("swarm ca: --ca-cert requires --ca-key or --external-ca, and --ca-key requires --ca-cert")
	case cross != "" && cert == "":
		return iostreams.UsageError("swarm ca: --cross-cert requires --ca-cert, the root that it certifies")
	}
	if q.Certificate, err = readCert("ca-cert", cert); err != nil {
		return err
	}
	if q.Cross, err = readCert("cross-cert", cross); err != nil {
		return err
	}
	q.Key, err = readKey(key)
	return err
}

// maxPEM limits the size of a file with a certificate or a key, in bytes.
const maxPEM = 64 << 10

// readCert reads the certificate that a flag names and returns it as DER, or nil if the
// flag is not set.
func readCert(flag, path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	block, err := readPEM(path)
	if err != nil {
		return nil, iostreams.UsageError("--%s: %v", flag, err)
	}
	if block.Type != "CERTIFICATE" {
		return nil, iostreams.UsageError("--%s %s: want a certificate, got a PEM block of type %q", flag, path, block.Type)
	}
	return block.Bytes, nil
}

// readKey reads the key of a root CA and returns it as PKCS#8, or nil if path is empty.
// No error quotes the key.
func readKey(path string) (key []byte, err error) {
	if path == "" {
		return nil, nil
	}
	block, err := readPEM(path)
	if err == nil {
		if key, err = pkcs8(block); err != nil {
			err = fmt.Errorf("%s: %w", path, err)
		}
	}
	if err != nil {
		return nil, iostreams.UsageError("--ca-key: %v", err)
	}
	return key, nil
}

// readPEM reads a file that must contain exactly one PEM block.
func readPEM(path string) (*pem.Block, error) {
	text, err := readPEMText(path)
	if err != nil {
		return nil, err
	}
	block, rest := pem.Decode(text)
	for block != nil && block.Type == "EC PARAMETERS" { // openssl writes this block before the key
		block, rest = pem.Decode(rest)
	}
	switch next, _ := pem.Decode(rest); {
	case len(bytes.TrimSpace(text)) == 0:
		return nil, fmt.Errorf("%s: the file is empty", path)
	case block == nil:
		return nil, fmt.Errorf("%s: not in PEM format", path)
	case next != nil || len(bytes.TrimSpace(rest)) > 0:
		return nil, fmt.Errorf("%s: want exactly one PEM block", path)
	}
	return block, nil
}

// pkcs8 converts an ECDSA key to PKCS#8, which the managers accept.
func pkcs8(block *pem.Block) ([]byte, error) {
	if block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != "" {
		return nil, errors.New(`the key is encrypted: decrypt it first, for example with "openssl pkey"`)
	}
	switch block.Type {
	case "EC PRIVATE KEY":
		key, err := x509.ParseECPrivateKey(block.Bytes)
		if err != nil {
			return nil, errors.New("cannot parse the ECDSA key")
		}
		return x509.MarshalPKCS8PrivateKey(key)
	case "PRIVATE KEY":
		key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		if err != nil {
			return nil, errors.New("cannot parse the private key")
		}
		if _, ok := key.(*ecdsa.PrivateKey); !ok {
			return nil, errors.New("want an ECDSA key")
		}
		return block.Bytes, nil
	}
	return nil, fmt.Errorf("want a private key, got a PEM block of type %q", block.Type)
}

// run sends the request and follows the rotation to its end.
func (c *caCommand) run(ctx context.Context, _ *cli.Context, api *conn.Conn, limit time.Duration) error {
	v, joined, err := c.order(ctx, api, limit)
	if err != nil {
		return err
	}
	r := &keys.Rotation{API: api, Abort: c.abort != nil, JSON: c.json, Quiet: c.quiet}
	if c.rotate == nil && c.abort == nil {
		return r.Show(v)
	}
	if joined && !c.json {
		api.Streams().Info("a root rotation, requested by %s, is already in progress; following it", v.GetRotation().GetBy())
	}
	if c.detach {
		return r.Detach(v)
	}
	err = r.Follow(ctx, v, limit)
	if ended := err == nil || iostreams.Code(err) == iostreams.ExitPartial; ended && c.rotate != nil && !c.quiet && !c.json {
		api.Streams().Info(keys.NewBackupText)
	}
	return err
}

// order sends the request. limit is its timeout.
func (c *caCommand) order(ctx context.Context, api *conn.Conn, limit time.Duration) (v *controlv1.RootView, joined bool, err error) {
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	switch {
	case c.abort != nil:
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.AbortRootRotation, c.abort)
		return resp.GetRoot(), false, err
	case c.rotate != nil:
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.RotateRoot, c.rotate)
		return resp.GetRoot(), resp.GetJoined(), err
	}
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetRoot, &controlv1.GetRootRequest{})
	return resp.GetRoot(), false, err
}
