package install

import (
	"errors"
	"os"
	"testing"
)

func TestAPurgeDeletesNoDataOfAClusterVolume(t *testing.T) {
	t.Parallel()
	dir := t.TempDir() + "/csi"
	table := dir + "/disks/volume/target/table"
	if err := errors.Join(os.MkdirAll(dir+"/_records", 0o700), os.WriteFile(dir+"/_records/a.volume", nil, 0o600), os.MkdirAll(table, 0o700)); err != nil {
		t.Fatal(err)
	}
	if removeCSIDir(dir) == nil {
		t.Error("got no error, although a volume has data")
	}
	if err := errors.Join(os.Remove(table), removeCSIDir(dir), removeCSIDir(dir)); err != nil {
		t.Errorf("got %v, want that the data is left, and that the rest can be removed without it", err)
	}
}
