package formatter

import (
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CertificateState returns valid, reserve, expired, none or unknown for the certificate of a task.
func CertificateState(c *modelv1.TaskCertificate) string {
	name, known := modelv1.CertificateState_name[int32(c.GetState())]
	if !known || c.GetState() == modelv1.CertificateState_CERTIFICATE_STATE_UNSPECIFIED {
		return "unknown"
	}
	return strings.ToLower(strings.TrimPrefix(name, "CERTIFICATE_STATE_"))
}
