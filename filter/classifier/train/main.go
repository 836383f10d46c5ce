// Command train builds the base model of filter/classifier from labeled messages:
//
//	go run ./filter/classifier/train
//
// It downloads the public collections in sources.go with git and npm, and adds the model-written examples in the folder
// examples. filter/classifier/base.md describes the data.
// The same input yields an identical model on one CPU architecture.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"bsmtpd/filter/classifier"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "train:", err)
		os.Exit(1)
	}
}

func run() error {
	dir := flag.String("o", "filter/classifier", "write base.model and base.sum to `DIR`")
	folds := flag.Int("try", 0, "run `N`-fold cross-validation instead of writing a model")
	show := flag.Int("show", 0, "print the `N` strongest features of each class instead of writing a model")
	cache := flag.String("cache", ".cache/training", "keep the downloaded collections in `DIR`")
	without := flag.String("without", "", "omit the sources with these comma-separated `NAMES`")
	flag.Parse()
	if flag.NArg() != 0 {
		return fmt.Errorf("unexpected argument %q; see filter/classifier/base.md", flag.Arg(0))
	}
	selected, err := sourcesWithout(*without)
	if err != nil {
		return err
	}
	collected, err := loadSources(selected, *cache)
	if err != nil {
		return err
	}
	examples, err := loadExamples()
	if err != nil {
		return err
	}
	msgs := slices.Concat(collected, examples)
	switch {
	case *folds > 1:
		crossValidate(msgs, *folds)
		return nil
	case *show > 0:
		printTopFeatures(msgs, *show)
		return nil
	}
	weights := train(msgs)
	if len(weights) > classifier.MaxWeights {
		return fmt.Errorf("%d features exceed the model's capacity of %d; raise minOrigins", len(weights), classifier.MaxWeights)
	}
	fmt.Printf("%d features from %d messages\n", len(weights), len(msgs))
	model := []byte(classifier.EncodeModel(weights))
	if err := os.WriteFile(filepath.Join(*dir, "base.model"), model, 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(*dir, "base.sum"), []byte(checksum(model, examples)), 0o644)
}
