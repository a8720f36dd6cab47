package cli_test

import (
	"errors"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/textfile/textfiletest"
)

func TestContextImportAcceptsCommonEncodings(t *testing.T) {
	t.Parallel()
	desk := clitest.ThreeManagers().RemoteClient(t, asViewer)
	exported := desk.Run("context", "export", "far")
	textfiletest.Check(t, "alice.json", exported.Out, exported.Out, func(path string) (string, error) {
		if r := desk.Run("context", "import", "copy", path); r.Code != 0 {
			return "", errors.New(r.Err)
		}
		defer desk.Run("context", "rm", "copy")
		return desk.Run("context", "export", "copy").Out, nil
	})
}
