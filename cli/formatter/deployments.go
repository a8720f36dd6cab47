package formatter

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// DeploymentState returns the state of a deployment in words: "awaits promotion".
func DeploymentState(d *controlv1.DeploymentView) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(d.GetState().String(), "DEPLOYMENT_STATE_"), "_", " "))
}

// ShowsEmptyStack reports whether the newest deployment of a stack keeps the stack in the lists although it has no service.
func ShowsEmptyStack(d *controlv1.DeploymentView) bool {
	return d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING || d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_FAILED
}

// StepState returns the state of a step in a word.
func StepState(s *modelv1.StepStatus) string {
	if s.GetState() == modelv1.StepState_STEP_STATE_UNSPECIFIED {
		return "waiting"
	}
	return strings.ToLower(strings.TrimPrefix(s.GetState().String(), "STEP_STATE_"))
}

// IsApplied reports whether the change of a step is stored.
func IsApplied(s *modelv1.StepStatus) bool {
	return s.GetState() >= modelv1.StepState_STEP_STATE_STARTED && s.GetState() <= modelv1.StepState_STEP_STATE_FAILED
}

var signs = map[modelv1.StepAction]string{modelv1.StepAction_STEP_ACTION_CREATE: "+", modelv1.StepAction_STEP_ACTION_UPDATE: "~", modelv1.StepAction_STEP_ACTION_REMOVE: "-"}

// DeploymentChanges names the objects that a deployment has changed, without the name of the stack: "+cache ~web".
func DeploymentChanges(d *controlv1.DeploymentView) (all []string) {
	for _, step := range d.GetSteps() {
		if sign := signs[step.GetStatus().GetAction()]; sign != "" && IsApplied(step.GetStatus()) {
			name := strings.TrimPrefix(step.GetName(), d.GetStack()+"_")
			if step.GetKind() != "service" {
				name = step.GetKind() + ":" + name
			}
			all = append(all, sign+name)
		}
	}
	return all
}

// StepChanges returns a line for the object of a step, and one for each changed setting and each note. It returns nothing if the
// object stays as it is.
func StepChanges(step *controlv1.StepView, notes []string) []string {
	sign := signs[step.GetStatus().GetAction()]
	if sign == "" {
		return nil
	}
	lines := []string{fmt.Sprintf("%s %s %s", sign, step.GetKind(), quoteControls(step.GetName()))}
	for _, change := range SettingChanges(step.GetStatus()) {
		lines = append(lines, "    "+change)
	}
	for _, note := range notes {
		lines = append(lines, "    ! "+quoteControls(note))
	}
	return lines
}

// SettingChanges formats the changed settings of a step.
func SettingChanges(status *modelv1.StepStatus) (lines []string) {
	for _, c := range status.GetChanges() {
		if !strings.Contains(c.GetName(), "labels.com.docker.stack.") { // every object of a stack has these
			lines = append(lines, SettingChange(c))
		}
	}
	return lines
}

// SettingChange formats the change of one setting: "~ deploy.replicas: 2 -> 3".
func SettingChange(c *modelv1.SettingChange) string {
	text, before, after := signs[c.GetAction()]+" "+quoteControls(c.GetName()), quoteControls(c.GetBefore()), quoteControls(c.GetAfter())
	switch {
	case strings.HasPrefix(c.GetName(), "environment."): // the managers do not send the values
		return text
	case c.GetAction() == modelv1.StepAction_STEP_ACTION_UPDATE:
		return text + ": " + before + " -> " + after
	}
	return text + ": " + before + after
}

// quoteControls quotes a text that has a character which is not visible, such as a line break or the start of an escape
// sequence. The logs of pipelines interpret these, although they are no terminal.
func quoteControls(text string) string {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsGraphic(r) }) {
		return strconv.Quote(text)
	}
	return text
}
