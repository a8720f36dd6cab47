package keys

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/user"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// exposedCA is an external CA at which the compromised managers can still get certificates, as scripts see it.
type exposedCA struct {
	URL        string `json:"url"`
	WithoutKey bool   `json:"without_key"`
}

// keepsRoot reports whether a recovery leaves the root alone, because only external CAs have its key and that of the next root.
func keepsRoot(r *modelv1.RootCA) bool {
	x := r.GetRotation()
	return len(r.GetExternal()) > 0 && (x == nil || len(x.GetTo().GetExternal()) > 0 || x.GetPhase() == modelv1.RootPhase_ROOT_PHASE_BACK)
}

// leaveEarlierRoot renews the current context if it has the certificate of an earlier root, which a recovery without a rotation ends
// at once. A failure must not delay the recovery by more than limit.
func leaveEarlierRoot(ctx context.Context, api *conn.Conn, root *modelv1.RootCA, limit time.Duration) {
	who, name := api.Context()
	if name == "" || who.Login != nil {
		return
	}
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	next, err := user.EnsureSignedBy(ctx, api, name, ca.RootDigest(root.GetCertificates()[0]))
	if err != nil {
		api.Streams().Warn("your context ends with the recovery, because its renewal has failed: " + err.Error())
		return
	}
	api.SwitchContext(next)
}

// line describes the recovery. Below feature level 7 the managers record nothing about external CAs, so all those that the swarm had when
// the command started count as exposed.
func (r *recovery) line(v *controlv1.RootView) compromisedLine {
	l := newCompromisedLine(v)
	if l.Ended == nil || r.tracksExternalCAs() || !keepsRoot(r.cluster.GetRoot()) {
		return l
	}
	var exposed []*modelv1.ExposedCA
	for _, at := range r.cluster.GetRoot().GetExternal() {
		exposed = append(exposed, &modelv1.ExposedCA{Url: at.GetUrl()})
	}
	l.setExternal(true, exposed)
	return l
}

func (r *recovery) tracksExternalCAs() bool {
	return featurelevel.OfCluster(r.cluster) >= featurelevel.Seventh
}

// setExternal adds what an ended recovery could not replace.
func (l *compromisedLine) setExternal(rootKept bool, exposed []*modelv1.ExposedCA) {
	l.RootKept, l.ExposedCAs = rootKept, nil
	for _, at := range exposed {
		l.ExposedCAs = append(l.ExposedCAs, exposedCA{URL: at.GetUrl(), WithoutKey: at.GetWithoutKey()})
	}
	if len(exposed) > 0 && l.Step == "done" {
		l.Step = "exposed"
	}
}

// exposedText says what the compromised managers can still do.
func (l compromisedLine) exposedText() string {
	var servers []string
	for _, at := range l.ExposedCAs {
		cause := "its authentication key has not changed"
		if at.WithoutKey {
			cause = "it is used without an authentication key"
		}
		servers = append(servers, fmt.Sprintf("%s (%s)", at.URL, cause))
	}
	return fmt.Sprintf("%s can still get any certificate from the external CA at %s", l.nodeNames(), strings.Join(servers, ", "))
}

// externalAdvice returns the steps that end the access of the compromised managers to the external CAs. The command names all
// servers, because it replaces their list.
func (r *recovery) externalAdvice(l compromisedLine) string {
	command := "ctl swarm update"
	for _, at := range r.cluster.GetRoot().GetExternal() {
		options := "protocol=cfssl,url=" + at.GetUrl()
		if len(at.GetTrust()) > 0 {
			options += ",cacert=FILE"
		}
		if at.GetLabel() != "" {
			options += ",label=" + at.GetLabel()
		}
		command += " --external-ca " + shell.Quote(options+",authkey=NEW_KEY_FILE")
	}
	last := "Then remove the old key from each server."
	if slices.ContainsFunc(l.ExposedCAs, func(at exposedCA) bool { return at.WithoutKey }) {
		last = "Then make each server refuse requests without the new key."
	}
	return fmt.Sprintf("%s can still use the external CA. Give each server a new authentication key (openssl rand -hex 16), and run:\n    %s\n"+
		"%s Certificates that the CA has already signed stay valid: check its log, and rotate the root if you do not know one of them.", l.nodeNames(), command, last)
}

// finishExternalCAs prints the steps for the external CAs that are still exposed, unless the output is JSON or quiet. It
// returns an error if there is such a CA.
func (r *recovery) finishExternalCAs(v *controlv1.RootView) error {
	l := r.line(v)
	if len(l.ExposedCAs) == 0 {
		return nil
	}
	if !r.order.json && !r.order.quiet {
		if err := r.api.Streams().Println("%s", r.externalAdvice(l)); err != nil {
			return err
		}
	}
	hint := `set a new authentication key with "ctl swarm update --external-ca"; "ctl swarm check" reports the CA until then`
	if !r.tracksExternalCAs() {
		hint = `set a new authentication key with "ctl swarm update --external-ca"; below feature level 7, "ctl swarm check" does not remind you`
	}
	return &iostreams.Error{Code: iostreams.ExitPartial, Err: errors.New(l.exposedText()), Hint: hint}
}
