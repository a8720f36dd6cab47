package formatter

import (
	"slices"
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheChangesOfAStepQuoteEveryTextWithControlCharacters(t *testing.T) {
	t.Parallel()
	const creates, updates, removes = modelv1.StepAction_STEP_ACTION_CREATE, modelv1.StepAction_STEP_ACTION_UPDATE, modelv1.StepAction_STEP_ACTION_REMOVE
	step := &controlv1.StepView{Kind: "config", Name: "a\x1b[2J", Status: &modelv1.StepStatus{Action: updates, Changes: []*modelv1.SettingChange{
		{Action: creates, Name: "environment.A\x1b"},
		{Action: updates, Name: "labels.changed", Before: "a\u202eb", After: "a\n+ service b"},
		{Action: creates, Name: "labels.key\a", After: "plain"},
		{Action: removes, Name: "labels.removed", Before: "\x9b2J"},
		{Action: creates, Name: "labels.text", After: `größer "als" \n`},
	}}}
	want := []string{
		`~ config "a\x1b[2J"`,
		`    + "environment.A\x1b"`,
		`    ~ labels.changed: "a\u202eb" -> "a\n+ service b"`,
		`    + "labels.key\a": plain`,
		`    - labels.removed: "\x9b2J"`,
		`    + labels.text: größer "als" \n`,
		`    ! "needs\r--force"`,
	}
	if got := StepChanges(step, []string{"needs\r--force"}); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
