package virtualtime

import (
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAnExclusiveDatabaseReturnsWithARestoredVolume(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		m.createPinnedVolume(ws[0])
		spec := replicated("db", 1)
		spec.Exclusive = true
		m.createWithVolume(spec, onWorkers)
		c.until(time.Minute, "the database running", func() bool { return len(m.tasks("db", isRunning)) == 1 })
		ws[0].kill()

		ctx, stop := c.within(10 * time.Minute)
		defer stop()
		create := &controlv1.CreateVolumeRequest{RequestId: requestID(), Name: "restored", Node: ws[1].name, Options: map[string]string{"pin": "true"}}
		if _, err := m.control().CreateVolume(ctx, create); err != nil {
			t.Fatal(err)
		}
		replace := &controlv1.ReplaceVolumesRequest{RequestId: requestID(), Sources: map[string]string{"db": "restored"}, Node: ws[1].name}
		c.until(3*lease, "the replacement", func() bool {
			resp, err := m.control().ReplaceVolumes(ctx, replace)
			return err == nil && resp.GetAwaited() == ""
		})
		c.until(3*time.Minute, "the database on the new node", func() bool { return len(ws[1].containers.Running()) == 1 })
		if _, err := m.control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: ws[0].name}); err != nil {
			t.Errorf("remove the lost node: %v", err)
		}
	})
}
