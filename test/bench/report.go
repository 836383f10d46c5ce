package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"
)

// tableRow holds the cells of one row of the results table.
type tableRow [8]string

var tableHeader = tableRow{"scenario", "measure", "bsmtpd", "Postfix", "Exim", "ratio", "target", "met"}

// report prints the table and writes it to results.json and results.md.
func (b *bench) report() error {
	if len(b.measurements) == 0 {
		return nil
	}
	fmt.Fprintf(b.out, "\n%s\n%s\n%s\n", b.table(), b.machine, b.footnote())
	if err := os.MkdirAll(b.resultsDir, 0o755); err != nil {
		return err
	}
	results := struct {
		Machine machineInfo   `json:"machine"`
		Quick   bool          `json:"quick"`
		Seconds float64       `json:"seconds"`
		Figures []measurement `json:"figures"`
	}{b.machine, b.quick, time.Since(b.startedAt).Seconds(), b.measurements}
	data, err := json.MarshalIndent(results, "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(b.resultsDir, "results.json"), append(data, '\n'), 0o644); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(b.resultsDir, "results.md"), []byte(b.markdown()), 0o644); err != nil {
		return err
	}
	b.logf("results.json and results.md are in %s", b.resultsDir)
	return nil
}

func (b *bench) footnote() string {
	s := fmt.Sprintf("server comparisons show the median of %d rounds, with the range in parentheses; total time %s", b.rounds, time.Since(b.startedAt).Round(time.Second))
	if b.quick {
		s += "; -quick: SMOKE TEST ONLY, THESE FIGURES ARE NOT VALID"
	}
	return s
}

// table formats the results as aligned columns for a terminal.
func (b *bench) table() string {
	rows := []tableRow{tableHeader}
	for _, f := range b.measurements {
		rows = append(rows, f.cells())
	}
	var width [len(tableHeader)]int
	for _, r := range rows {
		for i, c := range r {
			if !strings.HasPrefix(c, "skipped") && !strings.HasPrefix(c, "failed") {
				width[i] = max(width[i], utf8.RuneCountInString(c))
			}
		}
	}
	var out strings.Builder
	for _, r := range rows {
		var line strings.Builder
		for i, c := range r {
			line.WriteString(c + strings.Repeat(" ", max(0, width[i]-utf8.RuneCountInString(c))+2))
		}
		out.WriteString(strings.TrimRight(line.String(), " ") + "\n")
	}
	return out.String()
}

// markdown formats the results as a Markdown table.
func (b *bench) markdown() string {
	var out strings.Builder
	row := func(c tableRow) { out.WriteString("| " + strings.Join(c[:], " | ") + " |\n") }
	row(tableHeader)
	out.WriteString("|" + strings.Repeat(" --- |", len(tableHeader)) + "\n")
	for _, f := range b.measurements {
		c := f.cells()
		if f.Note != "" {
			c[1] += " (" + f.Note + ")"
		}
		row(c)
	}
	fmt.Fprintf(&out, "\nEnvironment: %s. %s.\n", b.machine, b.footnote())
	return out.String()
}
