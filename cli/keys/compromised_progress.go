package keys

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// compromisedLine is the progress of a compromise recovery as scripts see it, with one line
// for each change. Fields are added but never removed.
type compromisedLine struct {
	Time time.Time `json:"time"`
	// Step is out, data-key, root; done, exposed or left-behind.
	Step  string            `json:"step"`
	ID    string            `json:"id"`
	By    string            `json:"by,omitempty"`
	Nodes []compromisedNode `json:"nodes"`

	Started *time.Time `json:"started,omitempty"`
	Ended   *time.Time `json:"ended,omitempty"`
	// UnlockKey reports whether the unlock key was replaced. The key itself is never in
	// this output.
	UnlockKey  bool          `json:"unlock_key_replaced"`
	Behind     uint64        `json:"behind"`
	Stragglers []caStraggler `json:"stragglers,omitempty"`
	// Rotation is the root rotation, in the format of "ctl swarm ca --format json".
	Rotation *caLine `json:"rotation,omitempty"`
	// RootKept reports that the root stays, because an external CA has its key.
	RootKept   bool        `json:"root_kept,omitempty"`
	ExposedCAs []exposedCA `json:"exposed_external_cas,omitempty"`
}

type compromisedNode struct {
	ID     string `json:"id"`
	Name   string `json:"name"`
	Remove bool   `json:"remove"`
	// Secrets is absent if the node may know every secret.
	Secrets []exposedSecret `json:"secrets,omitzero"`
}

var compromisedSteps = map[modelv1.CondemnationStep]string{
	modelv1.CondemnationStep_CONDEMNATION_STEP_OUT:      "out",
	modelv1.CondemnationStep_CONDEMNATION_STEP_DATA_KEY: "data-key",
	modelv1.CondemnationStep_CONDEMNATION_STEP_ROOT:     "root",
}

// newCompromisedLine describes the current recovery, or the last one.
func newCompromisedLine(v *controlv1.RootView) compromisedLine {
	l := compromisedLine{Time: time.Unix(0, v.GetNow()).UTC()}
	if c := v.GetCondemnation(); c != nil {
		l.Step, l.ID, l.By, l.Nodes = compromisedSteps[c.GetStep()], hex.EncodeToString(c.GetId()), c.GetBy(), newCompromisedNodes(c.GetNodes())
		l.Started, l.UnlockKey = formatter.Time(c.GetStartedAt()), c.GetRelocked()
		l.RootKept = c.GetStep() == modelv1.CondemnationStep_CONDEMNATION_STEP_ROOT && len(c.GetRotation()) == 0
		if v.GetRotation() != nil && c.GetStep() == modelv1.CondemnationStep_CONDEMNATION_STEP_ROOT {
			r := newCALine(v)
			l.Rotation, l.Behind, l.Stragglers = &r, r.Behind, r.Stragglers
		}
		return l
	}
	e := v.GetCondemned()
	l.Step, l.ID, l.Nodes = "done", hex.EncodeToString(e.GetId()), newCompromisedNodes(e.GetNodes())
	l.Started, l.Ended, l.UnlockKey = formatter.Time(e.GetStartedAt()), formatter.Time(e.GetEndedAt()), e.GetRelocked()
	l.Behind, l.Stragglers = e.GetLeftBehind(), newStragglers(e.GetStragglers())
	if l.Behind > 0 {
		l.Step = "left-behind"
	}
	l.setExternal(e.GetRootKept(), e.GetExposedCas())
	return l
}

func newCompromisedNodes(nodes []*modelv1.Condemned) (out []compromisedNode) {
	for _, n := range nodes {
		out = append(out, compromisedNode{ID: formatter.ID(n.GetNode()), Name: n.GetName(), Remove: n.GetRemove(), Secrets: newExposedSecrets(n.GetExposure())})
	}
	return out
}

// nodeNames lists the nodes.
func (l compromisedLine) nodeNames() string {
	var names []string
	for _, n := range l.Nodes {
		names = append(names, n.Name)
	}
	return strings.Join(names, ", ")
}

// nodeRefs returns the nodes as the arguments of a command.
func (l compromisedLine) nodeRefs() string {
	var refs []string
	for _, n := range l.Nodes {
		refs = append(refs, shell.NodeRef(n.Name, n.ID))
	}
	return strings.Join(refs, " ")
}

func (l compromisedLine) rotation() *caLine { return l.Rotation }

// frame formats the progress for a screen.
func (l compromisedLine) frame() []progress.Line {
	noun := "node"
	if len(l.Nodes) > 1 {
		noun = "nodes"
	}
	head := map[string]string{
		"out":      "ending the access to the keys",
		"data-key": "replacing the data key",
		"root":     "replacing the root",
	}[l.Step]
	if l.Step == "root" && l.RootKept {
		head = "keeping the root of the external CA"
	}
	if l.Step == "root" && l.UnlockKey {
		head = "unlock key replaced, " + head
	}
	lines := []progress.Line{{Text: fmt.Sprintf("compromised %s %s: %s", noun, l.nodeNames(), head)}}
	if l.Rotation != nil {
		lines = append(lines, l.Rotation.frame()...)
	}
	return lines
}

// A recovery is the compromise recovery that a command follows.
type recovery struct {
	api   *conn.Conn
	order *compromisedCommand
	id    []byte
	// cluster is the cluster before the request.
	cluster *modelv1.Cluster
}

func newRecovery(api *conn.Conn, cc *compromisedCommand, cluster *modelv1.Cluster, v *controlv1.RootView) *recovery {
	r := &recovery{api: api, order: cc, cluster: cluster, id: v.GetCondemnation().GetId()}
	if v.GetCondemnation() == nil { // the recovery ended before the first view
		r.id = v.GetCondemned().GetId()
	}
	return r
}

func (r *recovery) detached(v *controlv1.RootView) error {
	if err := r.api.Streams().Println("The keys and tokens that %s knew are being replaced in the background; show the progress with: %s", newCompromisedLine(v).nodeNames(), r.order.followCommand()); err != nil {
		return err
	}
	if who, _ := r.api.Context(); who != nil && who.Login == nil && !keepsRoot(r.cluster.GetRoot()) {
		r.api.Streams().Warn("your own context can end at the deadline too; the command that shows the progress renews it")
	}
	r.api.Streams().Info("with autolock, the unlock key is replaced too: \"ctl swarm unlock-key\" shows the new one as soon as the root is being replaced")
	if keepsRoot(r.cluster.GetRoot()) {
		r.api.Streams().Info("the root and the authentication key of the external CA are not replaced: afterwards, set a new key with \"ctl swarm update --external-ca\"")
	}
	r.api.Streams().Info("afterwards, replace the secrets of services with \"ctl secret rotate\": a manager could read all that \"ctl secret ls\" lists, and \"ctl audit ls\" names those of a removed worker")
	r.api.Streams().Info("give each backup job of volumes new credentials, a new key and a new location with \"ctl volume backup create\"")
	return nil
}

func (r *recovery) status(v *controlv1.RootView) status { return r.line(v) }

func (r *recovery) check(v *controlv1.RootView) error {
	switch c := v.GetCondemnation(); {
	case c != nil && bytes.Equal(c.GetId(), r.id):
		return nil
	case c == nil && bytes.Equal(v.GetCondemned().GetId(), r.id):
		return errFinished
	}
	return iostreams.WithHint(errors.New("the replacement of the keys has ended, and its result is no longer stored because another one followed"), "show the state of the new one with: ctl swarm ca")
}

func (r *recovery) result(v *controlv1.RootView) error {
	l := r.line(v)
	if l.Behind > 0 {
		outcome := "all keys and tokens that " + l.nodeNames() + " knew were replaced, but"
		if len(l.ExposedCAs) > 0 {
			outcome = l.exposedText() + ", and"
		}
		return &iostreams.Error{Code: iostreams.ExitPartial, Hint: leftBehindHint(l.Stragglers),
			Err: fmt.Errorf("%s these nodes or users have not renewed (%d): %s%s", outcome, l.Behind, caLine{Stragglers: l.Stragglers, Behind: l.Behind}.names(), unlockKeyNote(l))}
	}
	if r.order.json || r.order.quiet {
		return nil
	}
	if len(l.ExposedCAs) > 0 {
		return r.api.Streams().Println("The swarm's own keys and tokens that %s knew were replaced. The root and the access to the external CA are unchanged.", l.nodeNames())
	}
	return r.api.Streams().Println("All keys and tokens that %s knew were replaced.", l.nodeNames())
}

// unlockKeyNote explains how to get the new unlock key where it is not shown.
func unlockKeyNote(l compromisedLine) string {
	if !l.UnlockKey {
		return ""
	}
	return "; the managers have a new unlock key: \"ctl swarm unlock-key\" shows it"
}

func (r *recovery) overdue(v *controlv1.RootView) error {
	l := newCompromisedLine(v)
	return &iostreams.Error{Code: iostreams.ExitDeadline, Hint: `reconnect or remove them (ctl node rm, ctl user rm), or end the rotation without them: "ctl swarm ca --rotate --on-straggler quarantine"`,
		Err: fmt.Errorf("the deadline has passed, and the root that %s knew stays trusted for these nodes or users (%d): %s%s", l.nodeNames(), l.Behind, caLine{Stragglers: l.Stragglers, Behind: l.Behind}.names(), unlockKeyNote(l))}
}

// showUnlockKey prints the new unlock key once, unless the output is JSON or quiet. limit is the
// timeout of the request.
func (r *recovery) showUnlockKey(ctx context.Context, v *controlv1.RootView, limit time.Duration) error {
	if !newCompromisedLine(v).UnlockKey {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	if r.order.json || r.order.quiet {
		if err := AwaitSaved(ctx, r.api); !errdefs.IsFailedPrecondition(err) {
			return err
		}
		return nil // autolock was turned off since the rotation
	}
	key, behind, err := GetUnlockKey(ctx, r.api, false)
	if err != nil {
		return fmt.Errorf("get the new unlock key of the managers: %w", err)
	}
	if err := PrintUnlockKey(r.api.Streams(), key); err != nil {
		return err
	}
	if len(behind) > 0 {
		r.api.Streams().Warn(FormerKeyText(behind))
	}
	return AwaitSaved(ctx, r.api)
}
