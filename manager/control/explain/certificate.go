package explain

import (
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// certificateFault returns what the node of a task finds wrong with its certificate. The text is empty if there is nothing.
func (e *explainer) certificateFault(t *store.Task) reason {
	c := e.certificates.Of(t.ID)
	r := reason{rank: rankDegraded, command: "ctl service cert ls " + shortServiceName(e.snap, t), evidence: []string{c.GetFault(), "on " + e.nodeName(t.Node)}}
	switch state := c.GetState(); {
	case state == modelv1.CertificateState_CERTIFICATE_STATE_EXPIRED:
		r.rank, r.text = rankFailing, "its certificate has expired"
	case state == modelv1.CertificateState_CERTIFICATE_STATE_RESERVE:
		r.text = "its certificate was not renewed, so it uses the reserve"
	case c.GetFault() == "":
		return reason{}
	case state == modelv1.CertificateState_CERTIFICATE_STATE_NONE:
		r.rank, r.text = rankFailing, "it waits for its certificate"
	default:
		r.text = "its certificate is valid, but has a fault"
	}
	if c.GetNotAfter() != 0 {
		r.evidence = append(r.evidence, "the end of the certificate: "+formatTime(c.GetNotAfter()))
	}
	return r
}

// missingHostname adds why the certificates of a service lack the host name of a task.
func (e *explainer) missingHostname(svc *modelv1.Service) {
	if fault := display.MissingHostname(e.snap, svc); fault != "" {
		name := svc.GetSpec().GetName()
		e.add(rankNoted, name+": "+fault, "ctl service inspect --pretty "+name, "this matters only for clients that connect to a single task by its host name")
	}
}
