package store

import (
	"fmt"
	"slices"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// IdentityName returns the name in the certificates and tokens of a service. A one-off job has that of its source, as long as both
// names have the same owner.
func (s *Snapshot) IdentityName(svc *modelv1.Service) string {
	own, source := svc.GetSpec().GetName(), svc.GetOneOff().GetSourceName()
	if source != "" && s.TeamOf(source) == s.TeamOf(own) {
		return source
	}
	return own
}

func oneOffOrigin(o *modelv1.OneOff) string { return "created from service " + o.GetSourceName() }

// describeOneOff returns the words of the audit trail for a new one-off job whose unit has no audits. Of the command, they have only
// the first word, without a value: behind the entrypoint of an image, it can be a flag with a password.
func describeOneOff(job *modelv1.Service, c *modelv1.ContainerSpec) changeText {
	words := changeText{oneOffOrigin(job.GetOneOff()), "image " + c.GetImage()}
	if command := strings.Fields(strings.Join(slices.Concat(c.GetCommand(), c.GetArgs()), " ")); len(command) > 0 {
		program, _, _ := strings.Cut(command[0], "=")
		words = slices.Insert(words, 1, fmt.Sprintf("program %+.160q", program))
	}
	return words
}
