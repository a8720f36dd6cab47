package cp

import "github.com/skep-project/skep/internal/tarcopy"

// openHost returns the files of this machine.
func (*transfer) openHost() (*tarcopy.Tree, error) { return tarcopy.OpenRoot("/") }
