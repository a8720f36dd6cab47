package iostreams

import (
	"bufio"
	"context"
	"errors"
	"io"
	"strings"

	"github.com/skep-project/skep/internal/sealed"
)

// Confirm asks a question and reports whether the answer on standard input is yes. No
// answer counts as no. The error is that of ctx.
func (s *Streams) Confirm(ctx context.Context, question string) (bool, error) {
	s.Info("%s [y/N]", question)
	answer := make(chan string, 1) // buffered, so that the reader can end after an interrupt
	go func() {
		line, _ := bufio.NewReader(io.LimitReader(s.In, 64)).ReadString('\n') // no answer counts as no
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return false, ctx.Err()
	case text := <-answer:
		return text == "y" || text == "yes", nil
	}
}

// ErrEntriesDiffer is the error of AskNew after a typing error.
var ErrEntriesDiffer = errors.New("the two entries differ")

// AskNew asks twice for a hidden value that nothing else can check, such as a new password. It does not ask
// again for an empty value. Ask must not be nil.
func (s *Streams) AskNew(ctx context.Context, prompt, again string) (sealed.Secret, error) {
	first, err := s.Ask(ctx, prompt)
	if err != nil || len(first.Reveal()) == 0 {
		return sealed.Secret{}, err
	}
	second, err := s.Ask(ctx, again)
	if err != nil {
		return sealed.Secret{}, err
	}
	if !first.Equal(second) {
		return sealed.Secret{}, ErrEntriesDiffer
	}
	return first, nil
}
