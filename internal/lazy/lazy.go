// Package lazy compiles the regular expressions of package variables on first use.
//
// Go initialises every package before a command starts, so each command would otherwise pay for the expressions of all the others.
// An invalid expression panics only when it is used. For that reason, a test of the binary calls [CompileAll].
package lazy

import (
	"errors"
	"regexp"
	"sync"
)

// patterns are the arguments of all calls of Regexp. It needs no lock, because Go initialises one package at a time.
var patterns []string

// Regexp returns a function that compiles pattern at its first call, and then always returns the same expression.
// Call Regexp only to initialise a package variable.
func Regexp(pattern string) func() *regexp.Regexp {
	patterns = append(patterns, pattern)
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

// CompileAll compiles the expressions of all packages in this binary. It returns their number, and an error for each invalid one.
func CompileAll() (int, error) {
	var errs []error
	for _, pattern := range patterns {
		_, err := regexp.Compile(pattern)
		errs = append(errs, err)
	}
	return len(patterns), errors.Join(errs...)
}
