package service

import (
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type logDriver struct {
	Name    string
	Options map[string]string `json:",omitempty"`
}

func newLogDriver(d *modelv1.LogDriver) *logDriver {
	if d == nil {
		return nil
	}
	return &logDriver{Name: d.GetName(), Options: servicespec.LogOptions(d)}
}

func prettyLogDriver(det *formatter.Details, d *modelv1.LogDriver) {
	det.Field("Name", d.GetName())
	det.Field("Max Size", size(d.GetMaxSize()))
	det.Field("Max Files", number(int64(d.GetMaxFiles())))
	det.Field("Tag", d.GetTag())
	det.Field("Labels", strings.Join(d.GetLabels(), ", "))
}
