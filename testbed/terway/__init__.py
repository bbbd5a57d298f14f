"""A stand-in for terway-qos 0.3, written from its source: its file parser, its rate rule and its tc filter."""
