package filter // want needs a comment
