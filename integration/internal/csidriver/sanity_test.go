package csidriver_test

import (
	"path/filepath"
	"testing"

	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
)

func TestTheDriverPassesTheSanitySuite(t *testing.T) {
	if !inOwnMounts(t) {
		return
	}
	h := newRig(t).a
	config := sanity.NewTestConfig()
	config.Address = h.socket
	config.TargetPath, config.StagingPath = filepath.Join(t.TempDir(), "target"), filepath.Join(t.TempDir(), "staging")
	sanity.Test(t, config)
}
