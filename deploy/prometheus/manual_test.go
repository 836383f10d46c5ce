package prometheus

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/manual"
)

func TestDocumentsNameMetricsThatExist(t *testing.T) {
	// FreeRADIUS modules and policies, and a Postfix table, have the same prefix.
	otherNames := []string{"bsmtpd_detail", "bsmtpd_filter", "bsmtpd_hook", "bsmtpd_line", "bsmtpd_rest", "bsmtpd_stream", "bsmtpd_takeover"}
	known := slices.AppendSeq(otherNames, maps.Keys(declaredMetrics(t)))
	metric := regexp.MustCompile(`\bbsmtpd_([a-z0-9_*]+)|^([a-z0-9_]+_total)\b`)
	for _, b := range manual.Code(t, "../..") {
		for _, m := range metric.FindAllStringSubmatch(b.Text, -1) {
			if strings.HasSuffix(m[1], "_") { // the prefix of a group of metrics
				m[1] += "*"
			}
			if !manual.MatchesAny("bsmtpd_"+m[1]+m[2], known) {
				t.Errorf("%s: %s is not the current name of a metric", b.Position(), m[0])
			}
		}
	}
}
