package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestNetworkFaultIsReportedUntilItIsMended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		missing, old := errors.New("nft is missing"), errors.New("nft is too old")
		results, began := []error{missing, missing, old, nil}, time.Now()
		var reported []string
		reportNetworkFault(t.Context(), func(context.Context) error {
			err := results[0]
			results = results[1:]
			return err
		}, func(reason string) { reported = append(reported, reason) }, slog.New(slog.DiscardHandler))
		if want := []string{missing.Error(), old.Error(), ""}; !slices.Equal(reported, want) {
			t.Errorf("reported %q, want %q", reported, want)
		}
		if took := time.Since(began); took != 3*networkCheckPeriod {
			t.Errorf("four checks took %v, want %v", took, 3*networkCheckPeriod)
		}
	})
}

func TestNetworkFaultEndsWithItsContext(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	reportNetworkFault(ctx, func(context.Context) error { stop(); return ctx.Err() },
		func(reason string) { t.Errorf("reported %q after the end", reason) }, slog.New(slog.DiscardHandler))
}
