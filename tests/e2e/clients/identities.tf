# Users, groups, policies, roles and a bucket, as tests/e2e/test_opentofu.py applies them.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "endpoint" { type = string }
variable "prefix" { type = string }

provider "aws" {
  region                  = "us-east-1"
  s3_use_path_style       = true
  skip_metadata_api_check = true
  max_retries             = 2

  # The provider puts the account number in front of the S3 Control host. Using the node as a proxy delivers those
  # requests without a DNS entry.
  http_proxy = var.endpoint

  endpoints {
    iam       = var.endpoint
    s3        = var.endpoint
    s3control = "http://s3-control.invalid"
    sts       = var.endpoint
  }

  default_tags {
    tags = { prefix = var.prefix }
  }
}

data "aws_caller_identity" "current" {}

resource "aws_s3_bucket" "data" {
  bucket        = "opentofu-${data.aws_caller_identity.current.account_id}"
  force_destroy = true
}

resource "aws_iam_user" "app" {
  name          = "app"
  path          = "/services/"
  force_destroy = true
}

resource "aws_iam_access_key" "app" {
  user = aws_iam_user.app.name
}

resource "aws_iam_user_policy" "list" {
  name = "list"
  user = aws_iam_user.app.name
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "s3:ListBucket", Resource = aws_s3_bucket.data.arn }]
  })
}

resource "aws_iam_group" "writers" {
  name = "writers"
}

resource "aws_iam_user_group_membership" "app" {
  user   = aws_iam_user.app.name
  groups = [aws_iam_group.writers.name]
}

resource "aws_iam_policy" "write" {
  name        = "write"
  description = "Writes below one prefix."
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "s3:PutObject", Resource = "${aws_s3_bucket.data.arn}/${var.prefix}/*" }]
  })
}

resource "aws_iam_group_policy_attachment" "write" {
  group      = aws_iam_group.writers.name
  policy_arn = aws_iam_policy.write.arn
}

resource "aws_iam_openid_connect_provider" "sso" {
  url            = "https://sso.invalid/realms/main"
  client_id_list = ["quorate"]
}

resource "aws_iam_role" "reader" {
  name                 = "reader"
  max_session_duration = 7200
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { AWS = aws_iam_user.app.arn } }]
  })
}

resource "aws_iam_role_policy_attachment" "reader" {
  role       = aws_iam_role.reader.name
  policy_arn = "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"
}

resource "aws_s3_bucket_policy" "data" {
  bucket = aws_s3_bucket.data.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Deny"
      Principal = { AWS = aws_iam_role.reader.arn }
      Action    = "s3:GetObject"
      Resource  = "${aws_s3_bucket.data.arn}/private/*"
    }]
  })
}

output "bucket" { value = aws_s3_bucket.data.id }

output "key" {
  value     = [aws_iam_access_key.app.id, aws_iam_access_key.app.secret]
  sensitive = true
}
