package lazy

import (
	"strings"
	"testing"
)

var (
	digits  = Regexp(`^\d+$`)
	invalid = Regexp(`(never closed`) // does not panic here
)

func TestAnExpressionIsCompiledOnce(t *testing.T) {
	first := digits()
	if !first.MatchString("12") || first.MatchString("x") {
		t.Errorf("got the expression %v, want one for digits", first)
	}
	if digits() != first {
		t.Error("the second call compiled the expression again")
	}
}

func TestAnInvalidExpressionIsFoundWithoutItsUse(t *testing.T) {
	if count, err := CompileAll(); count != 2 || err == nil || !strings.Contains(err.Error(), "(never closed") {
		t.Errorf("got %d expressions and the error %v; want 2, and an error that names the invalid one", count, err)
	}
}

func TestAnInvalidExpressionPanicsAtItsUse(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	invalid()
}
