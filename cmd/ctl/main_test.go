package main

import (
	"testing"

	"github.com/skep-project/skep/internal/lazy"
)

func TestEveryRegularExpressionOfTheBinaryCompiles(t *testing.T) {
	count, err := lazy.CompileAll()
	if err != nil || count < 100 {
		t.Errorf("compiled %d expressions with the error %v; want at least 100, and no error", count, err)
	}
}
