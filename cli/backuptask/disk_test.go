package backuptask

import (
	"syscall"
	"testing"
)

func TestReservedBlocksAreNoPartOfTheDisk(t *testing.T) {
	t.Parallel()
	if free, total := usableSpace(&syscall.Statfs_t{Bsize: 2, Blocks: 250, Bfree: 190, Bavail: 20}); free != 40 || total != 160 {
		t.Errorf("%d of %d bytes are free, want 40 of 160", free, total)
	}
}
