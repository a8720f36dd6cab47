package keys

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// exposedSecret is a version of a secret that a compromised worker has received, as scripts see it.
type exposedSecret struct {
	Name     string `json:"name"`
	Version  uint64 `json:"version"`
	Previous bool   `json:"previous"`
}

// newExposedSecrets returns nil for a node that may know every secret.
func newExposedSecrets(e *modelv1.NodeExposure) []exposedSecret {
	if e == nil {
		return nil
	}
	out := []exposedSecret{}
	for _, x := range e.GetSecrets() {
		out = append(out, exposedSecret{Name: x.GetName(), Version: x.GetNumber(), Previous: x.GetPrevious()})
	}
	return out
}

// ShowExposure tells on standard error which secrets a removed node has received. With inFull it lists them with the commands that
// replace them, and otherwise it only counts them. e is nil if the manager has sent no list.
func ShowExposure(ctx context.Context, api *conn.Conn, node string, e *modelv1.NodeExposure, inFull bool) {
	s := api.Streams()
	if !inFull {
		received := slices.DeleteFunc(slices.Clone(e.GetSecrets()), (*modelv1.ExposedSecret).GetUncertain)
		if len(received) > 0 {
			s.Info(`%s has received %s; if the node may be compromised, find the list with "ctl audit ls"`, node, formatter.Count(uint64(len(received)), "stored secret"))
		}
		return
	}
	if e == nil {
		s.Info(`the manager has not said which secrets %s has received; from feature level 7, "ctl audit ls" lists them`, node)
		return
	}
	if e.GetWasManager() {
		s.Warn(node + " has been a manager; if it may be compromised and was not demoted with --compromised, " +
			`replace the root with "ctl swarm ca --rotate --replace --on-straggler quarantine --deadline 10m" (with an external CA, its authentication key), ` +
			`and then the unlock key with "ctl swarm unlock-key --rotate", and all join tokens`)
	}
	if len(e.GetSecrets()) == 0 {
		return
	}
	advise, err := loadAdviser(ctx, api)
	if err != nil { // the node is gone, so the list cannot be requested again
		s.Warn(fmt.Sprintf("%v; the secrets of backups need other commands than the following ones", err))
	}
	s.Info("if %s may be compromised, replace its secrets:\n%s", node, exposureAdvice(node, e, advise))
}

// exposureAdvice describes the secrets that a node has received, with the commands that replace them.
func exposureAdvice(node string, e *modelv1.NodeExposure, advise adviser) string {
	var received, uncertain []*modelv1.File
	var previous []string
	for _, x := range e.GetSecrets() {
		secret := &modelv1.File{Kind: modelv1.FileKind_FILE_KIND_SECRET, Spec: &modelv1.FileSpec{Name: x.GetName()}}
		switch {
		case x.GetPrevious():
			previous = append(previous, fmt.Sprintf("%s, version %d", x.GetName(), x.GetNumber()))
		case x.GetUncertain():
			uncertain = append(uncertain, secret)
		default:
			received = append(received, secret)
		}
	}
	// During a rotation, two versions have one name.
	sameName := func(a, b *modelv1.File) bool { return a.GetSpec().GetName() == b.GetSpec().GetName() }
	var parts []string
	if len(received) > 0 {
		parts = append(parts, advise.commands(node+" could read", slices.CompactFunc(received, sameName)))
	}
	if e.GetIncomplete() {
		parts = append(parts, "The record of "+node+" is incomplete, because the node joined before feature level 7 or before a restore of the swarm.")
	}
	if len(uncertain) > 0 {
		parts = append(parts, advise.commands(node+" may also have received", slices.CompactFunc(uncertain, sameName)))
	}
	if len(previous) > 0 {
		parts = append(parts, node+" may know these previous versions, which a service still has or a rollback can bring back. "+
			"Make sure that the passwords and keys in them no longer work:\n    "+strings.Join(previous, "\n    "))
	}
	if len(e.GetSecrets()) == 0 {
		parts = append(parts, node+" has not received any of the stored secrets.")
	}
	return strings.Join(slices.DeleteFunc(parts, func(text string) bool { return text == "" }), "\n")
}
