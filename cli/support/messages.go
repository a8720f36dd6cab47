package support

import (
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/report"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// learnSettings adds the values that never enter to the mask, because a message can quote them.
func (b *bundle) learnSettings(c *modelv1.Cluster, networks []*modelv1.Network) {
	b.mask.Learn(c.GetSpec())
	for _, n := range networks {
		b.mask.Learn(n.GetSpec())
	}
	for _, v := range b.nodes {
		b.mask.Learn(v.GetNode().GetSpec())
		b.mask.Keep(v.GetNode().GetDescription().GetHostname())
	}
	for _, v := range b.volumes {
		b.mask.Learn(v.GetVolume())
	}
	for _, v := range b.services {
		b.mask.Learn(v.GetService().GetSpec(), v.GetTemplate(), v.GetPreviousTemplate(), v.GetRollback().GetTemplate())
	}
}

// learnOldErrors adds the whole errors of tasks whose settings the managers do not show: those of revisions other than the
// current and the previous one. An error that a task with known settings also has quotes only those.
func (b *bundle) learnOldErrors(tasks []*controlv1.TaskView) {
	services := map[string]*modelv1.Service{}
	for _, v := range b.services {
		services[string(v.GetService().GetId())] = v.GetService()
	}
	b.knownErrors = map[string]bool{}
	for _, v := range tasks {
		t := v.GetTask()
		if svc := services[string(t.GetService())]; t.GetRevision() == svc.GetTarget() || t.GetRevision() == svc.GetPrevious() {
			b.knownErrors[t.GetStatus().GetError()] = true
		}
	}
	for _, v := range tasks {
		b.learnError(v.GetTask().GetStatus().GetError())
	}
}

// learnError adds the whole error of a task to the mask, unless the mask has all that it can quote.
func (b *bundle) learnError(text string) {
	if !b.knownErrors[text] && !phrase.IsPlainExit(text) {
		b.mask.AddWhole(text)
	}
}

// message returns what enters of a message of the swarm: nothing, unless the mask knows what it can quote.
func (b *bundle) message(text string) string {
	if !b.knowsSettings {
		return report.Masked
	}
	return b.mask.Apply(text)
}

// hostText returns what enters of a file of a host. Each node masks only the settings of the tasks that it still has.
func (b *bundle) hostText(name, text string) string {
	if name == report.Metrics || name == report.Disks { // they have only names and numbers, and a value can look like a number
		return text
	}
	if text = b.mask.Apply(text); !b.knowsSettings {
		return report.WithoutTaskErrors(text)
	}
	return text
}
