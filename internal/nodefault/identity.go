package nodefault

import (
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The faults of the identity of a node.
const (
	AwaitsApproval     Code = "awaits_approval"
	CertificateRevoked Code = "certificate_revoked"
	CertificateExpired Code = "certificate_expired"
	Cloned             Code = "cloned"
)

var identityRows = []*Row{
	{
		Code: AwaitsApproval, Severity: Warning, Name: "waits for approval", whileDown: true,
		Meaning: "An operator must accept the node, or its next certificate.",
		applies: func(in Input) bool {
			wait := in.Node.GetWait()
			return in.Node.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING || wait != nil && wait.GetVerdict() == modelv1.RenewalWait_VERDICT_UNSPECIFIED
		},
		describe: func(in Input) Details {
			return Details{Text: "it waits for an operator", Evidence: []string{in.Node.GetWait().GetReason()}, Command: "ctl node accept " + in.Ref}
		},
	},
	{
		Code: CertificateRevoked, Severity: Critical, Name: "certificate revoked", whileDown: true,
		Meaning: "The managers refuse the node until it has a new certificate.",
		applies: func(in Input) bool { return in.Node.GetWait() == nil && isRevoked(in.Node) },
		describe: func(Input) Details {
			return inDaemonLog("its certificates are revoked, and it has not requested a new one")
		},
	},
	{
		Code: CertificateExpired, Severity: Critical, Name: "certificate expired", whileDown: true,
		Meaning: "The node has not renewed its certificate in time.",
		applies: func(in Input) bool { return hasCertificate(in, Expired) },
		describe: func(in Input) Details {
			return inDaemonLog("its certificate expired "+duration(in.Clock.Sub(time.Unix(0, in.Node.GetCurrent().GetNotAfter())))+" ago",
				"its daemon can renew the certificate within the time of ctl swarm update --expired-grace")
		},
	},
	{
		Code: Cloned, Severity: Critical, Name: "cloned", whileDown: true,
		Meaning: "Two machines use the identity of the node, for example a virtual machine and its copy.",
		applies: func(in Input) bool { return len(in.status().GetTwinBoot()) > 0 },
		describe: func(in Input) Details {
			return inInspect(in, "another machine uses its identity, and is refused as a clone", "the clone has connected from "+in.status().GetTwinAddress(),
				`shut the clone down, or run "ctl swarm leave --force" on the clone`)
		},
	},
}

// CertificateAge states whether a certificate was renewed in time.
type CertificateAge string

// The values of CertificateAge. The metrics use them as labels.
const (
	Good    CertificateAge = "good"
	Late    CertificateAge = "late"
	Expired CertificateAge = "expired"
)

// lateAfter is the share of its lifetime by which a node has renewed its certificate. It is the end of ca.RenewWindow.
const lateAfter = 0.8

// AgeOf returns the age of a certificate, or "" if there is no certificate.
func AgeOf(c *modelv1.Certificate, clock time.Time) CertificateAge {
	issued, end := time.Unix(0, c.GetIssuedAt()), time.Unix(0, c.GetNotAfter())
	switch {
	case c.GetNotAfter() == 0:
		return ""
	case clock.After(end):
		return Expired
	case clock.After(issued.Add(time.Duration(lateAfter * float64(end.Sub(issued))))):
		return Late
	}
	return Good
}

// hasCertificate reports whether the certificate of the node has the age, and no other row explains why.
func hasCertificate(in Input, age CertificateAge) bool {
	return in.Node.GetWait() == nil && !isRevoked(in.Node) && AgeOf(in.Node.GetCurrent(), in.Clock) == age
}

func isRevoked(n *modelv1.Node) bool {
	return n.GetCurrent() != nil && n.GetRevoked() != 0 && n.GetCurrent().GetGeneration() <= n.GetRevoked()
}
