# Deploys built projects to a mesh with the `wattle` command, which reads WATTLE_NODE, WATTLE_TOKEN and
# WATTLE_OPERATOR_KEY from the environment. No key or token enters the state.

terraform {
  required_version = ">= 1.4"
}

variable "projects" {
  description = "Folders with an app.toml, in which `wattle component build` has run"
  type        = set(string)
}

variable "publisher_key" {
  description = "Path of the private key that signs the components"
  type        = string
  default     = "~/.config/wattle/publisher.key"
}

locals {
  # The folder of each app, by the name in its manifest.
  apps = {
    for folder in var.projects :
    regex("(?m)^\\s*app\\s*=\\s*[\"']([^\"']+)", file("${folder}/app.toml"))[0] => folder
  }

  ignored = "(^|/)(target|node_modules|__pycache__|\\.git|\\.venv|\\.terraform)/|\\.tfstate"

  digests = {
    for app, folder in local.apps : app => sha256(jsonencode({
      for name in fileset(folder, "**") : name => filesha256("${folder}/${name}")
      if !can(regex(local.ignored, name))
    }))
  }
}

# The app's lifetime. It is separate from the version, so that an update never removes the running app.
resource "terraform_data" "app" {
  for_each = local.apps

  # An app is missing if its first deployment failed, or if an operator has removed it.
  provisioner "local-exec" {
    when        = destroy
    command     = <<-SHELL
      output=$(wattle app rm "$APP" 2>&1); status=$?
      echo "$output"
      case $output in *"no app \`$APP\`"*) exit 0 ;; *) exit $status ;; esac
    SHELL
    environment = { APP = each.key }
  }
}

resource "terraform_data" "version" {
  for_each         = local.apps
  triggers_replace = [terraform_data.app[each.key].id, local.digests[each.key]]

  provisioner "local-exec" {
    command     = "wattle deploy --no-build --yes --key \"$KEY\" \"$FOLDER\""
    environment = { KEY = pathexpand(var.publisher_key), FOLDER = each.value }
  }
}

output "digests" {
  description = "Digest of each app's files"
  value       = local.digests
}
