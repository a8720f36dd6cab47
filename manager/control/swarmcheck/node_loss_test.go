package swarmcheck

import "testing"

func TestALargerSwarmGetsFewerPreviews(t *testing.T) {
	t.Parallel()
	for tasks, want := range map[int]int{0: 100, 10_000: 100, 100_000: 10, 2_000_000: 1} {
		if got := maxLostNodes(tasks); got != want {
			t.Errorf("%d tasks: got %d previews, want %d", tasks, got, want)
		}
	}
}
