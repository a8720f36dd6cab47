package ca

// MaxPreviousRoots limits the previous roots from which cross certificates lead to the
// present root.
const MaxPreviousRoots = 3

// A PreviousRoot is a previous root with the cross certificate that leads from it to the next
// root.
type PreviousRoot struct {
	// Root is the previous root; Cross is the next root as certified by Root. Both are
	// DER.
	Root, Cross []byte
}

// CrossChain returns the certificates to send with a leaf so that peers that trust one of the
// previous roots can verify it. formers starts with the newest. The cross certificates
// come before the roots, because some programs stop searching for a path at the first
// root.
func CrossChain(formers []PreviousRoot) [][]byte {
	var crosses, roots [][]byte
	for _, f := range formers {
		crosses, roots = append(crosses, f.Cross), append(roots, f.Root)
	}
	return append(crosses, roots...)
}

// ParseCrossChain parses the certificates that CrossChain returned.
func ParseCrossChain(via [][]byte) []PreviousRoot {
	n := len(via) / 2
	out := make([]PreviousRoot, n)
	for i := range n {
		out[i] = PreviousRoot{Cross: via[i], Root: via[n+i]}
	}
	return out
}
