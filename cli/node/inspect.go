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
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/selinux"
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
			addFaults(ctx, api, found)
			if showsNetwork(c) && !api.InTeams() {
				addNetworks(ctx, api, found)
			}
			if err := print(s, c, found); err != nil {
				return err
			}
			return missing
		}),
	}
}

// inspected is a node with its faults and its container network. The network is empty if the node was not asked.
type inspected struct {
	*controlv1.GetNodeResponse
	network network
	faults  []nodefault.Fault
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
		o.Network, o.Status.Faults = n.network, newFaults(n.faults)
		objects = append(objects, o)
	}
	return formatter.Inspect(s.Out, c.String("format"), objects)
}

func pretty(resp inspected, now time.Time) *formatter.Details {
	view, n := resp.GetNode(), resp.GetNode().GetNode()
	d := n.GetDescription()
	det := &formatter.Details{}
	det.Field("ID", formatter.ID(n.GetId()))
	det.Field("Name", n.GetSpec().GetName())
	det.Items("Labels", formatter.Labels(n.GetSpec().GetLabels()))
	det.Field("Hostname", d.GetHostname())
	det.Field("Joined at", formatter.FormatTime(n.GetMeta().GetCreatedAt()))
	det.Field("Role", roleWithReason(n))
	if after := time.Duration(n.GetGoneAfter()); after != 0 {
		det.Field("Gone after", after.String())
	}
	if n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
		det.Field("Pending key", fingerprint(n))
	}
	if formatter.AwaitsRenewal(n) {
		det.Block("Waits for renewal", func(d *formatter.Details) {
			d.Field("Reason", n.GetWait().GetReason())
			d.Field("Key", digest(n.GetWait().GetKey()))
			d.Field("From", n.GetWait().GetFrom())
			d.Field("Since", formatter.FormatTime(n.GetWait().GetAskedAt()))
		})
	}
	det.Field("Certificates revoked", formatter.FormatTime(n.GetRevokedAt()))
	det.Block("Status", func(d *formatter.Details) {
		d.Field("State", formatter.NodeState(n))
		d.Field("Message", n.GetStatus().GetMessage())
		d.Items("Conditions", formatter.ConditionLines(formatter.NodeConditions(n)))
		d.Items("Faults", faultLines(otherFaults(resp.faults)))
		d.Field("Unreachable since", formatter.FormatTime(n.GetStatus().GetLostSince()))
		d.Field("Also used at", n.GetStatus().GetTwinAddress())
		d.Field("Clock", formatter.Clock(n.GetStatus().GetClockAhead(), n.GetStatus().GetClockBy()))
		d.Field("Availability", formatter.Title(availability(n)))
		d.Field("Address", address(n))
		d.Items("Floating Addresses", floatingspec.HeldBy(n))
	})
	if m := view.GetManager(); m != nil {
		det.Block("Manager Status", func(d *formatter.Details) {
			d.Field("Address", m.GetAddress())
			d.Field("Raft Status", formatter.Title(reachability(m)))
			d.Field("Unreachable since", formatter.FormatTime(m.GetUnreachableSince()))
			d.Field("Leader", yesNo(m.GetLeader()))
			if m.GetWitness() {
				d.Field("Witness", "yes")
				d.Field("Votes", yesNo(m.GetVoter()))
			}
		})
	}
	det.Block("Platform", func(details *formatter.Details) {
		details.Field("Operating System", d.GetOs())
		details.Field("Architecture", d.GetArchitecture())
	})
	if r := d.GetResources(); r != nil {
		det.Block("Resources", func(details *formatter.Details) {
			details.Field("CPUs", formatter.CPUs(r.GetNanoCpus()))
			details.Field("Memory", formatter.Bytes(r.GetMemoryBytes()))
			details.Items("Generic Resources", formatter.GenericAmounts(r.GetGeneric()))
			details.Items("Devices", d.GetDevices())
		})
	}
	resp.network.print(det, now)
	prettyCSI(det, d)
	det.Field("Engine Version", d.GetVersion())
	det.Field("Runtime", d.GetRuntime())
	if fault := d.GetUsernsFault(); fault != "" {
		det.Field("User Namespaces", "not possible: "+fault)
	}
	if d.GetSelinux() {
		det.Field("SELinux", selinux.Notice)
	}
	det.Field("FIPS 140-3", formatter.FIPS(d.GetFips(), ""))
	det.Items("Engine Labels", formatter.Labels(d.GetEngineLabels()))
	if t := newTLSInfo(resp.GetRoots()); t != nil {
		det.Block("TLS Info", func(d *formatter.Details) {
			d.Line("TrustRoot:")
			d.Raw(t.TrustRoot)
			d.Field("Issuer Subject", t.CertIssuerSubject)
			d.Field("Issuer Public Key", t.CertIssuerPublicKey)
		})
	}
	return det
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
