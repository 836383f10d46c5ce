// Command train makes the base model of filter/classifier of messages that people have judged:
//
//	go run ./filter/classifier/train ../shared/corpus/judged/teach.tar.gz
//
// Each FILE is a tar.gz with a message in each file; those in a folder spam are unwanted. To these come
// the letters in letters.txt: those people wrote on mailing lists, and not to companies. The
// same files give the same bytes, on every machine.
package main

import (
	"flag"
	"fmt"
	"os"

	"bsmtpd/filter/classifier"
)

func main() {
	out := flag.String("o", "filter/classifier/base.model", "write the model to `FILE`")
	try := flag.Int("try", 0, "run `N`-fold cross-validation instead of writing a model")
	apart := flag.Bool("apart", false, "with -try, keep each mailing list and sender in one fold, so that test senders are unseen")
	show := flag.Int("show", 0, "print the `N` strongest features of each class instead of writing a model")
	flag.Parse()
	if flag.NArg() == 0 {
		fail(fmt.Errorf("specify the archives to train on"))
	}
	all, err := gather(flag.Args())
	if err != nil {
		fail(err)
	}
	switch {
	case *try > 1:
		crossValidate(all, *try, *apart)
	case *show > 0:
		showStrongest(all, *show)
	default:
		if err := os.WriteFile(*out, []byte(classifier.EncodeModel(learn(all))), 0o644); err != nil {
			fail(err)
		}
		fmt.Printf("%s: trained on %d messages\n", *out, len(all))
	}
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, "teach:", err)
	os.Exit(1)
}
