package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/manager/control/lookup"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// outdatedFiles adds the secrets and configs of which a service uses an older version.
func (e *explainer) outdatedFiles(svc *modelv1.Service) {
	if svc.GetOneOff() != nil { // it keeps its versions, and cannot change
		return
	}
	name := svc.GetSpec().GetName()
	for _, f := range lookup.OutdatedFiles(e.snap, e.snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate()) {
		text := fmt.Sprintf("%s: it uses an older version of %s", name, f.Object)
		stored := fmt.Sprintf("the current version was stored %s ago", e.duration(f.Current.GetMeta().GetCreatedAt()))
		stack := f.Current.GetSpec().GetLabels()[clusterspec.StackLabel]
		inSameStack := stack != "" && stack == svc.GetSpec().GetLabels()[clusterspec.StackLabel]
		if inSameStack && e.isDeploying(stack) { // openChanges says that the deployment waits
			continue
		}
		if f.Current.GetDeployed() && inSameStack && shell.IsVisible(stack) {
			e.add(rankDegraded, text, "ctl stack deploy -c FILE "+shell.Quote(stack), stored,
				"the last deployment has not reached the service, or was rolled back; if the data of that deployment is wrong, correct the file first")
			continue
		}
		rotate := fmt.Sprintf("ctl %s rotate %s FILE", filespec.Noun(f.Current.GetKind()), f.Current.GetSpec().GetName())
		command := rotate
		if !slices.ContainsFunc(f.Flags, func(word string) bool { return !shell.IsVisible(word) }) {
			words := []string{"ctl service update"}
			for _, word := range f.Flags {
				words = append(words, shell.Quote(word))
			}
			command = strings.Join(append(words, name), " ")
		}
		e.add(rankDegraded, text, command, stored,
			"if the data of the current version is wrong, replace it instead: "+rotate)
	}
}

// isDeploying reports whether a deployment of the stack is running.
func (e *explainer) isDeploying(stack string) bool {
	return slices.ContainsFunc(e.deployments, func(d *modelv1.Deployment) bool {
		return d.GetStack() == stack && d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING
	})
}
