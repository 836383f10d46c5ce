// Package prometheus tests that the Prometheus alerts and the Grafana dashboard refer only to metrics that exist.
package prometheus

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

var (
	declarationRE     = regexp.MustCompile(`\.(CounterVecWithValues|CounterVec|Counter|GaugeVec|GaugeFunc|Gauge|DurationHistogram|SizeHistogram)\(\s*"([a-z0-9_]+)"`)
	descRE            = regexp.MustCompile(`NewDesc\(\s*(?:metric\.Namespace\s*\+\s*"_|"bsmtpd_)([a-z0-9_]+)"`)
	metricNameRE      = regexp.MustCompile(`bsmtpd_[a-z0-9_]+`)
	histogramSuffixRE = regexp.MustCompile(`_(bucket|sum|count)$`)
)

// declaredMetrics maps the name of each metric in the source code to the method that declares it.
func declaredMetrics(t *testing.T) map[string]string {
	names := map[string]string{}
	err := filepath.WalkDir("../..", func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (d.Name() == "testdata" || d.Name() == ".cache" || d.Name() == ".git") {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, m := range declarationRE.FindAllStringSubmatch(string(text), -1) {
			names["bsmtpd_"+m[2]] = m[1]
			if m[1] == "DurationHistogram" || m[1] == "SizeHistogram" {
				for _, s := range []string{"_bucket", "_sum", "_count"} {
					names["bsmtpd_"+m[2]+s] = m[1]
				}
			}
		}
		for _, m := range descRE.FindAllStringSubmatch(string(text), -1) {
			names["bsmtpd_"+m[1]] = "Desc"
		}
		return nil
	})
	if err != nil || len(names) < 20 {
		t.Fatalf("found %d metrics, %v", len(names), err)
	}
	return names
}

// The list has the released metrics. Add to it at a release; see "Rename a released name" in CONTRIBUTING.md.
func TestReleasedMetricsStillExist(t *testing.T) {
	released, err := os.ReadFile("testdata/released_metrics.txt")
	if err != nil {
		t.Fatal(err)
	}
	names := declaredMetrics(t)
	for name := range strings.FieldsSeq(string(released)) {
		if names[name] == "" {
			t.Errorf("%s was released and is no longer exported", name)
		}
	}
}

// A series that first appears with the value 1 shows no increase, so an alert would miss the first event, such as
// the first customer to send spam. Counters that alerts watch must therefore start at 0 (CounterVecWithValues).
func TestAlertsFireOnFirstEvent(t *testing.T) {
	text, err := os.ReadFile("alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	declaredAs := declaredMetrics(t)
	alerts := regexp.MustCompile(`increase\(bsmtpd_([a-z0-9_]+)(?:\{[^}]*\})?\[\w+\]\) > 0`).FindAllStringSubmatch(string(text), -1)
	if len(alerts) < 8 {
		t.Fatalf("found %d alerts that wait for a first time", len(alerts))
	}
	for _, m := range alerts {
		if declaredAs["bsmtpd_"+m[1]] == "CounterVec" {
			t.Errorf("bsmtpd_%s: declare it with CounterVecWithValues, so that its alert sees the first increment", m[1])
		}
	}
}

// checkExpr fails the test for each metric in a query that the code does not declare, and if the query depends on a job
// name, which the annotations of the Kubernetes manifests cannot set.
func checkExpr(t *testing.T, names map[string]string, source, expr string) {
	if strings.Count(expr, `job="bsmtpd"`) != strings.Count(expr, `app="bsmtpd"`) {
		t.Errorf("%s: select the label app as well as the job", source)
	}
	for _, name := range metricNameRE.FindAllString(expr, -1) {
		if names[name] == "" {
			t.Errorf("%s: the code has no metric %s", source, histogramSuffixRE.ReplaceAllString(name, ""))
		}
	}
}

func TestAlertsNameMetricsThatExist(t *testing.T) {
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Labels      map[string]string
				Annotations map[string]string
			}
		}
	}
	text, err := os.ReadFile("alerts.yml")
	if err == nil {
		err = yaml.Unmarshal(text, &file)
	}
	if err != nil || len(file.Groups) != 1 || len(file.Groups[0].Rules) < 8 {
		t.Fatalf("alerts.yml: %v, %+v", err, file)
	}
	names := declaredMetrics(t)
	for _, r := range file.Groups[0].Rules {
		if !slices.Contains([]string{"page", "ticket"}, r.Labels["severity"]) || r.Annotations["summary"] == "" || r.Annotations["action"] == "" {
			t.Errorf("%s: needs a severity, a summary and an action", r.Alert)
		}
		checkExpr(t, names, r.Alert, r.Expr)
	}
}

func TestTheDashboardNamesMetricsThatExist(t *testing.T) {
	var dashboard struct {
		Title  string
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	text, err := os.ReadFile("dashboard.json")
	if err == nil {
		err = json.Unmarshal(text, &dashboard)
	}
	if err != nil || dashboard.Title == "" || len(dashboard.Panels) < 6 {
		t.Fatalf("dashboard.json: %v, %d panels", err, len(dashboard.Panels))
	}
	names := declaredMetrics(t)
	for _, p := range dashboard.Panels {
		if p.Title == "" || len(p.Targets) == 0 {
			t.Errorf("panel %q has no title or no query", p.Title)
		}
		for _, q := range p.Targets {
			checkExpr(t, names, p.Title, q.Expr)
		}
	}
}
