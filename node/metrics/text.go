package metrics

import (
	"fmt"
	"strings"

	"github.com/prometheus/common/expfmt"
)

// Text returns the page /metrics, also for a node that does not serve it.
func Text(sample func() Sample) (string, error) {
	families, err := newRegistry(sample).Gather()
	if err != nil {
		return "", fmt.Errorf("read the metrics: %w", err)
	}
	var text strings.Builder
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			return "", fmt.Errorf("write the metric %s: %w", f.GetName(), err)
		}
	}
	return text.String(), nil
}
