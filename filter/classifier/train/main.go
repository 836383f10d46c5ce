// Command train builds the base model of filter/classifier from labeled messages:
//
//	go run ./filter/classifier/train ../shared/corpus/judged/teach.tar.gz
//
// Each argument is a tar.gz archive with one message per file. Messages in a folder named spam are spam, and the
// rest are ham. The examples in business_mail.txt are added, because the corpus's ham comes from mailing lists
// rather than business correspondence. The same input yields an identical model on every machine.
package main

import (
	"flag"
	"fmt"
	"os"

	"bsmtpd/filter/classifier"
)

func main() {
	out := flag.String("o", "filter/classifier/base.model", "write the model to `FILE`")
	folds := flag.Int("try", 0, "run `N`-fold cross-validation instead of writing a model")
	byOrigin := flag.Bool("apart", false, "with -try, keep each mailing list and sender in one fold, so that test senders are unseen")
	show := flag.Int("show", 0, "print the `N` strongest features of each class instead of writing a model")
	flag.Parse()
	if flag.NArg() == 0 {
		fatal(fmt.Errorf("specify the archives to train on"))
	}
	msgs, err := loadCorpus(flag.Args())
	if err != nil {
		fatal(err)
	}
	switch {
	case *folds > 1:
		crossValidate(msgs, *folds, *byOrigin)
	case *show > 0:
		printTopFeatures(msgs, *show)
	default:
		if err := os.WriteFile(*out, []byte(classifier.EncodeModel(train(msgs))), 0o644); err != nil {
			fatal(err)
		}
		fmt.Printf("%s: trained on %d messages\n", *out, len(msgs))
	}
}

func fatal(err error) {
	fmt.Fprintln(os.Stderr, "teach:", err)
	os.Exit(1)
}
