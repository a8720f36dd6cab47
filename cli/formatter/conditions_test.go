package formatter_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/sickness"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestUnresponsiveTasksAreAConditionOfTheirNode(t *testing.T) {
	t.Parallel()
	n := &modelv1.Node{Status: &modelv1.NodeStatus{UnresponsiveTasks: []*modelv1.UnresponsiveTask{{Cause: sickness.Shim}}}}
	if got := formatter.NodeConditions(n); len(got) != 1 || got[0].Type != "TasksUnresponsive" || !strings.Contains(got[0].Message, "kill the process") {
		t.Errorf("got %+v, want TasksUnresponsive with the repair", got)
	}
}
