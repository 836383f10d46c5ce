package filter // want filter needs a package comment
