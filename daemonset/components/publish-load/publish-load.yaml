kubernetes:
  publishLoad: true
