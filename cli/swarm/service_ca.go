package swarm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// everAgo selects all keys of a bundle. The leader deletes those that have ended, so the clock of this host does not decide.
var everAgo = time.Unix(0, 0)

func serviceCA(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "service-ca",
		Usage: "show or rotate the keys that sign for services with --identity",
		Description: "The command prints the root certificates that the services trust. A rotation adds a root and a key for tokens. " +
			"The root signs after at most 10 minutes and the key after 24 hours; the former ones stay trusted for as long as tasks need them, by default for 49 hours. " +
			"With --now, connections between services fail until the nodes of both have renewed their certificates.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "rotate", Usage: "replace the root and the key for tokens, or create the first ones"},
			&cli.BoolFlag{Name: "now", Usage: "with --rotate: end the trust in all former keys at once, and the logins of services"},
			&cli.StringFlag{Name: "ca-cert", Usage: "with --rotate: sign with the first CA certificate in `FILE`, in PEM; the others lead to its root, which is the last (default: generate a root)"},
			&cli.StringFlag{Name: "ca-key", Usage: "read the private key of --ca-cert from `FILE` (ECDSA, in PEM)"},
			&cli.BoolFlag{Name: "generate", Usage: "with --rotate: replace a CA from --ca-cert by a generated root"},
			&cli.BoolFlag{Name: "token-keys", Usage: "print the public keys that verify tokens, in PEM, instead of the roots"},
			&cli.StringFlag{Name: "discovery", Usage: "write the documents of OpenID Connect with these keys into `DIR`, for a web server at the address of --token-issuer"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: func(c *cli.Context) error {
			rotation, err := parseServiceRotation(c)
			if err != nil {
				return err
			}
			return conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
				if rotation != nil {
					if err := rotateServiceCA(ctx, api, rotation); err != nil {
						return err
					}
				}
				return showServiceCA(ctx, c, api)
			})(c)
		},
	}
}

// parseServiceRotation returns nil without --rotate.
func parseServiceRotation(c *cli.Context) (req *controlv1.RotateServiceCARequest, err error) {
	for _, name := range []string{"now", "generate", "ca-cert", "ca-key"} {
		if c.IsSet(name) && !c.Bool("rotate") {
			return nil, iostreams.UsageError("swarm service-ca: --%s requires --rotate", name)
		}
	}
	switch {
	case c.IsSet("discovery") && (c.String("discovery") == "" || c.Bool("token-keys")):
		return nil, iostreams.UsageError("swarm service-ca: --discovery requires a directory, and cannot be used with --token-keys")
	case !c.Bool("rotate"):
		return nil, nil
	}
	req = &controlv1.RotateServiceCARequest{RequestId: conn.RequestID(), Now: c.Bool("now"), Generate: c.Bool("generate")}
	if !c.IsSet("ca-cert") && !c.IsSet("ca-key") {
		return req, nil
	}
	if c.String("ca-cert") == "" || c.String("ca-key") == "" || req.GetGenerate() {
		return nil, iostreams.UsageError("swarm service-ca: --ca-cert and --ca-key require each other, each with a file, and cannot be used with --generate")
	}
	if req.Chain, err = readCertificates(c.String("ca-cert")); err != nil {
		return nil, iostreams.UsageError("--ca-cert: %v", err)
	}
	req.Key, err = readKey(c.String("ca-key"))
	return req, err
}

func rotateServiceCA(ctx context.Context, api *conn.Conn, req *controlv1.RotateServiceCARequest) error {
	api.Waiting("the swarm to store the next keys")
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.RotateServiceCA, req)
	switch s := api.Streams(); {
	case err != nil:
		return err
	case resp.GetSignsFrom() != 0:
		s.Info("verifiers outside the swarm need the next root at %s, and the next key for tokens in 24 hours", time.Unix(0, resp.GetSignsFrom()).UTC().Format(time.RFC3339))
	case req.GetNow():
		s.Info(`verifiers outside the swarm need the next keys now; "ctl service cert ls" shows the tasks that do not get a new certificate`)
	}
	return nil
}

func showServiceCA(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	s, trust := api.Streams(), serviceca.Bundle(resp.GetCluster())
	switch {
	case trust == nil:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the swarm has no CA for services yet"), `the first service with --identity creates it, and so does "ctl swarm service-ca --rotate"`)
	case c.IsSet("discovery"):
		return writeDiscovery(s, c.String("discovery"), resp.GetCluster())
	case c.Bool("token-keys"):
		_, err = s.Out.Write(serviceca.PEM("PUBLIC KEY", serviceca.Distinct(trust.GetTokenKeys(), everAgo)...))
	default:
		_, err = s.Out.Write(serviceca.PEM("CERTIFICATE", serviceca.Distinct(trust.GetRoots(), everAgo)...))
	}
	return err
}

// writeDiscovery writes what a verifier of tokens fetches from their issuer.
//
// Source: sections 3 and 4 of OpenID Connect Discovery.
func writeDiscovery(s *iostreams.Streams, dir string, c *modelv1.Cluster) error {
	const keysFile = "keys.json"
	issuer := identityspec.TokenIssuer(c)
	if c.GetSpec().GetServiceCerts().GetTokenIssuer() == "" {
		s.Warn("the tokens have the default issuer " + issuer + "; set the address of the web server with: ctl swarm update --token-issuer URL")
	}
	keys, keysErr := serviceca.KeySet(serviceca.Bundle(c), serviceca.ForOpenID, everAgo)
	provider, err := json.Marshal(map[string]any{
		"issuer": issuer, "jwks_uri": issuer + "/" + keysFile, "authorization_endpoint": "",
		"response_types_supported": []string{"id_token"}, "subject_types_supported": []string{"public"}, "id_token_signing_alg_values_supported": []string{"RS256"},
	})
	if err = errors.Join(keysErr, err); err == nil {
		err = errors.Join(publish(filepath.Join(dir, ".well-known", "openid-configuration"), provider), publish(filepath.Join(dir, keysFile), keys))
	}
	if err != nil {
		return fmt.Errorf("write the documents for %s: %w", issuer, err)
	}
	return s.Println("Serve %s at %s, and write it again after each rotation.", dir, issuer)
}

// publish replaces a file that a web server can be reading.
func publish(path string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil { //nolint:gosec // the keys are public
		return err
	}
	if err := os.WriteFile(path+".next", append(data, '\n'), 0o644); err != nil { //nolint:gosec // the keys are public
		return errors.Join(err, os.Remove(path+".next"))
	}
	return os.Rename(path+".next", path)
}

// certSettings returns the settings of a spec for the certificates of services, which the caller may change.
func certSettings(s *modelv1.ClusterSpec) *modelv1.ServiceCertSettings {
	if s.GetServiceCerts() == nil {
		s.ServiceCerts = &modelv1.ServiceCertSettings{}
	}
	return s.GetServiceCerts()
}

func setServiceCertExpiry(s *modelv1.ClusterSpec, text string) (err error) {
	certSettings(s).Expiry, err = duration(text, identityspec.MinExpiry, identityspec.MaxExpiry)
	return err
}

func setServiceCertReserve(s *modelv1.ClusterSpec, text string) (err error) {
	if text == "off" || text == "0" {
		certSettings(s).Reserve = -1
		return nil
	}
	certSettings(s).Reserve, err = duration(text, identityspec.MinExpiry, identityspec.MaxExpiry)
	return err
}

func setTrustDomain(s *modelv1.ClusterSpec, text string) error {
	certSettings(s).TrustDomain = text
	return identityspec.CheckTrustDomain(text)
}

func setTokenIssuer(s *modelv1.ClusterSpec, text string) error {
	certSettings(s).TokenIssuer = text
	return identityspec.CheckTokenIssuer(text)
}
