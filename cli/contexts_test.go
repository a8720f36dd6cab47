package cli_test

import (
	"errors"
	"testing"

	"github.com/skep-project/skep/internal/textfile/textfiletest"

	"github.com/skep-project/skep/cli/clitest"
)

func TestContextImportAcceptsCommonEncodings(t *testing.T) {
	t.Parallel()
	desk := clitest.InRealTime(t, clitest.Config{CA: true}).Client("alice", asViewer)
	exported := desk.Run("context export far")
	textfiletest.Check(t, "alice.json", exported.Out, exported.Out, func(path string) (string, error) {
		if r := desk.RunArgs("context", "import", "copy", path); r.Code != 0 {
			return "", errors.New(r.Err)
		}
		defer desk.Run("context rm copy")
		return desk.Run("context export copy").Out, nil
	})
}
