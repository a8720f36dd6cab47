package node

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func inspect(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "inspect",
		Usage:     "show details of nodes",
		ArgsUsage: "self|NODE...",
		Description: "The node itself reports its container network: what encrypts the packets to other nodes, the links to them, and what is wrong. If it does not answer, " +
			"the output has the reason. With a --format that uses other fields, the command does not ask the node.",
		Flags: append(formatter.InspectFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Before: func(c *cli.Context) error {
			if err := formatter.CheckInspect(c); err != nil {
				return err
			}
			return needNodes(c)
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			var found []inspected
			missing := conn.Each(ctx, c.Args().Slice(), func(ctx context.Context, ref string) error {
				resp, err := get(ctx, api, ref)
				if err != nil {
					return err
				}
				found = append(found, inspected{GetNodeResponse: resp})
				return nil
			})
			if showsNetwork(c) {
				addNetworks(ctx, api, found)
			}
			if err := print(s, c, found); err != nil {
				return err
			}
			return missing
		}),
	}
}

// inspected is a node and its container network, which is empty if the node was not asked.
type inspected struct {
	*controlv1.GetNodeResponse
	network network
}

func print(s *iostreams.Streams, c *cli.Context, found []inspected) error {
	if c.Bool("pretty") {
		for _, n := range found {
			if err := pretty(n, s.Now()).Print(s.Out); err != nil {
				return err
			}
		}
		return nil
	}
	objects := make([]object, 0, len(found))
	for _, n := range found {
		o := newObject(n.GetNodeResponse)
		o.Network = n.network
		objects = append(objects, o)
	}
	return formatter.Inspect(s.Out, c.String("format"), objects)
}

func pretty(resp inspected, now time.Time) *formatter.Details {
	view, n := resp.GetNode(), resp.GetNode().GetNode()
	d := n.GetDescription()
	s := &formatter.Details{}
	s.Field("ID", formatter.ID(n.GetId()))
	s.Field("Name", n.GetSpec().GetName())
	s.Items("Labels", formatter.Labels(n.GetSpec().GetLabels()))
	s.Field("Hostname", d.GetHostname())
	s.Field("Joined at", formatter.FormatTime(n.GetMeta().GetCreatedAt()))
	s.Field("Role", roleWithReason(n))
	if after := time.Duration(n.GetGoneAfter()); after != 0 {
		s.Field("Gone after", after.String())
	}
	if n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
		s.Field("Pending key", fingerprint(n))
	}
	if formatter.AwaitsRenewal(n) {
		s.Block("Waits for renewal", func(s *formatter.Details) {
			s.Field("Reason", n.GetWait().GetReason())
			s.Field("Key", digest(n.GetWait().GetKey()))
			s.Field("From", n.GetWait().GetFrom())
			s.Field("Since", formatter.FormatTime(n.GetWait().GetAskedAt()))
		})
	}
	s.Field("Certificates revoked", formatter.FormatTime(n.GetRevokedAt()))
	s.Block("Status", func(s *formatter.Details) {
		s.Field("State", formatter.NodeState(n))
		s.Field("Message", n.GetStatus().GetMessage())
		s.Items("Conditions", formatter.ConditionLines(formatter.NodeConditions(n)))
		s.Field("Unreachable since", formatter.FormatTime(n.GetStatus().GetLostSince()))
		s.Field("Also used at", n.GetStatus().GetTwinAddress())
		s.Field("Clock", formatter.Clock(n.GetStatus().GetClockAhead(), n.GetStatus().GetClockBy()))
		s.Field("Availability", formatter.Title(availability(n)))
		s.Field("Address", address(n))
	})
	if m := view.GetManager(); m != nil {
		s.Block("Manager Status", func(s *formatter.Details) {
			s.Field("Address", m.GetAddress())
			s.Field("Raft Status", formatter.Title(reachability(m)))
			s.Field("Unreachable since", formatter.FormatTime(m.GetUnreachableSince()))
			s.Field("Leader", yesNo(m.GetLeader()))
			if m.GetWitness() {
				s.Field("Witness", "yes")
				s.Field("Votes", yesNo(m.GetVoter()))
			}
		})
	}
	s.Block("Platform", func(s *formatter.Details) {
		s.Field("Operating System", d.GetOs())
		s.Field("Architecture", d.GetArchitecture())
	})
	if r := d.GetResources(); r != nil {
		s.Block("Resources", func(s *formatter.Details) {
			s.Field("CPUs", formatter.CPUs(r.GetNanoCpus()))
			s.Field("Memory", formatter.Bytes(r.GetMemoryBytes()))
			s.Items("Generic Resources", formatter.GenericAmounts(r.GetGeneric()))
			s.Items("Devices", d.GetDevices())
		})
	}
	resp.network.print(s, now)
	s.Field("Engine Version", d.GetVersion())
	s.Field("Runtime", d.GetRuntime())
	s.Field("FIPS 140-3", formatter.FIPS(d.GetFips(), ""))
	s.Items("Engine Labels", formatter.Labels(d.GetEngineLabels()))
	if t := newTLSInfo(resp.GetRoots()); t != nil {
		s.Block("TLS Info", func(s *formatter.Details) {
			s.Line("TrustRoot:")
			s.Raw(t.TrustRoot)
			s.Field("Issuer Subject", t.CertIssuerSubject)
			s.Field("Issuer Public Key", t.CertIssuerPublicKey)
		})
	}
	return s
}

// roleWithReason returns the role of a node and the reason, or "" if the managers have recorded
// none.
func roleWithReason(n *modelv1.Node) string {
	if n.GetRoleReason() == "" {
		return ""
	}
	return role(n.GetRole()) + " (" + n.GetRoleReason() + ")"
}

func yesNo(b bool) string {
	if b {
		return "Yes"
	}
	return "No"
}

// newTLSInfo describes the root certificates that the node trusts. It returns nil if
// there are none.
func newTLSInfo(roots [][]byte) *tlsInfo {
	if len(roots) == 0 {
		return nil
	}
	var b bytes.Buffer
	for _, der := range roots {
		_ = pem.Encode(&b, &pem.Block{Type: "CERTIFICATE", Bytes: der}) // writing to a buffer cannot fail
	}
	t := &tlsInfo{TrustRoot: b.String()}
	if cert, err := x509.ParseCertificate(roots[0]); err == nil {
		t.CertIssuerSubject = base64.StdEncoding.EncodeToString(cert.RawSubject)
		t.CertIssuerPublicKey = base64.StdEncoding.EncodeToString(cert.RawSubjectPublicKeyInfo)
	}
	return t
}
